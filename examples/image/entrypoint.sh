#!/bin/sh
set -e
if [ "$(id -u)" = 0 ]; then
  chown -R etcd:etcd /data
  exec setpriv --reuid etcd --regid etcd --clear-groups "$0" "$@"
fi
exec etcd "$@"
