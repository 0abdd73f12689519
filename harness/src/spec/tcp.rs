//! The options that set the TCP parameters of nodes and clients.

use nemesis::net::Tcp;
use serde::{Deserialize, Serialize};

use super::{OnOff, Timeout};

const HEADING: &str = "TCP settings";

/// The TCP parameters that the user has set.
#[derive(Clone, Debug, Default, PartialEq, clap::Args, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct TcpSpec {
    /// Congestion control algorithm of nodes and clients, such as reno or bbr [default: cubic, or as in the scenario]
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pub tcp_congestion: Option<String>,
    /// Minimum retransmission timeout [default: 200ms, or as in the scenario]
    #[arg(long, value_name = "TIME", help_heading = HEADING)]
    pub tcp_rto_min: Option<Timeout>,
    /// Initial congestion window, in segments [default: 10, or as in the scenario]
    #[arg(long, value_name = "N", help_heading = HEADING)]
    pub tcp_initial_window: Option<u32>,
    /// An idle connection returns to its initial window [default: on, or as in the scenario]
    #[arg(long, value_name = "on|off", hide_possible_values = true, help_heading = HEADING)]
    pub tcp_slow_start_after_idle: Option<OnOff>,
}

impl TcpSpec {
    /// Returns the parameters. Those that the user has not set come from `base`.
    pub(crate) fn over(&self, base: Tcp) -> Tcp {
        Tcp {
            congestion: self.tcp_congestion.clone().unwrap_or(base.congestion),
            rto_min_ms: self.tcp_rto_min.map_or(base.rto_min_ms, |time| time.0 as u32),
            initial_window: self.tcp_initial_window.unwrap_or(base.initial_window),
            slow_start_after_idle: self
                .tcp_slow_start_after_idle
                .map_or(base.slow_start_after_idle, |switch| switch == OnOff::On),
        }
    }
}
