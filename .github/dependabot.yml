# Proposes updates once a month. The examples and the fixtures are left out: they pin the versions that they test.
version: 2
updates:
  - package-ecosystem: cargo
    directories: [/, /checkers/fuzz, /checkers/peers]
    schedule:
      interval: monthly
    # A week is usually enough for a broken or malicious release to be withdrawn.
    cooldown:
      default-days: 7
    groups:
      compatible:
        update-types: [minor, patch]
  # This covers the workflows and action.yml. Copy its changes to examples/ci/github.yml, which it does not read.
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
    cooldown:
      default-days: 7
    groups:
      actions:
        patterns: ["*"]
