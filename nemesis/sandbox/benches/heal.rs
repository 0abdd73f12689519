//! Measures how soon an established TCP connection with one request in flight continues after its links are
//! healed.
//!
//! Run the benchmark with `cargo bench --bench heal`. If the TUN device is not `/dev/net/tun`, set
//! `HARNESS_TUN` to its path. The benchmark takes 45 s, because it cuts links three times for 15 s. If the
//! switch did not redeliver dropped segments, TCP would wait for about another 15 s after each heal.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use evidence::history::NodeId;
use sandbox::net::{Link, Network, NetworkOptions, Request, Rule, enter};

const CLIENT: NodeId = NodeId(1);
const SERVER: NodeId = NodeId(2);
const CUT: Duration = Duration::from_secs(15);
const MESSAGE_BYTES: usize = 128;

fn main() -> io::Result<()> {
    let tun = std::env::var_os("HARNESS_TUN").map_or_else(|| "/dev/net/tun".into(), PathBuf::from);
    let sandbox = match enter(&Request { tun, host_listeners: Vec::new() }) {
        Ok(sandbox) => sandbox,
        Err(error) => {
            println!("skipped: {error}; {}", error.help());
            return Ok(());
        }
    };
    let network = sandbox.network(&[CLIENT, SERVER], NetworkOptions::default()).map_err(io::Error::other)?;
    println!("an established connection after {} s, one request in flight", CUT.as_secs());
    let out = Link::new(CLIENT, SERVER);
    let back = Link::new(SERVER, CLIENT);
    for (name, cut) in
        [("both ways cut", &[out, back][..]), ("requests cut", &[out][..]), ("replies cut", &[back][..])]
    {
        let resumed = stall(&network, cut)?;
        println!("  {name:<16} goes on {:>8.3} ms after the heal", resumed.as_secs_f64() * 1e3);
    }
    println!("\naccidental drops: {:?}", network.interface_drops());
    Ok(())
}

/// Sends a request while these links are cut. Returns the time from the heal to the reply.
fn stall(network: &Network, cut: &[Link]) -> io::Result<Duration> {
    let address = network.address(SERVER);
    let listener = network.inside(SERVER, || TcpListener::bind((address, 0))).flatten()?;
    let target = listener.local_addr()?;
    let mut stream = network.inside(CLIENT, || TcpStream::connect(target)).flatten()?;
    stream.set_nodelay(true)?;
    thread::scope(|scope| {
        scope.spawn(|| echo(&listener));
        let mut message = [7; MESSAGE_BYTES];
        for _ in 0..1000 {
            stream.write_all(&message)?;
            stream.read_exact(&mut message)?;
        }
        cut.iter().for_each(|link| network.set(*link, Rule::BLOCK));
        let asking = scope.spawn(move || {
            stream.write_all(&message)?;
            stream.read_exact(&mut message)?;
            Ok(Instant::now())
        });
        thread::sleep(CUT);
        network.clear();
        let healed = Instant::now();
        let resumed: io::Result<Instant> = asking.join().expect("it only returns errors");
        Ok(resumed?.saturating_duration_since(healed))
    })
}

fn echo(listener: &TcpListener) -> io::Result<()> {
    let (mut stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    let mut message = [0; MESSAGE_BYTES];
    loop {
        match stream.read_exact(&mut message) {
            Ok(()) => stream.write_all(&message)?,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            Err(error) => return Err(error),
        }
    }
}
