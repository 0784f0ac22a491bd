//! The link emulator: one thread that forwards packets between all hosts.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering as Memory};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{Timespec, epoll};

use crate::loopback::DatagramSockets;
use crate::medium::{PacketIo, SentPacket};
use crate::{EmulatorStats, ForwardedPorts, Loopback, NetemError, RelayedHost, streams};

/// Packets read from one host before the others have their turn.
const BATCH: usize = 64;
/// The largest packet, in bytes.
const PACKET: usize = 65_536;
/// Packets that may be under way; more are dropped.
const UNDER_WAY: usize = 262_144;
/// How soon a change of links or the end is noticed without traffic.
const LOOK: Duration = Duration::from_millis(2);

/// The emulator's decision for one packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PacketFate {
    /// It arrives at this time since the emulator's start.
    Arrives(Duration),
    /// It arrives twice.
    Twice(Duration, Duration),
    /// It is lost.
    Lost,
    /// It waits until the links change, and its fate is asked for again.
    Held,
}

/// Decides whether and when each packet is delivered. Hosts are identified by their index in the emulator's host list.
pub trait LinkModel: Send + 'static {
    /// The fate of a packet of `bytes` bytes sent at `now` (since the emulator's start). `is_datagram`: it is UDP.
    fn fate(&mut self, from: usize, to: usize, bytes: usize, is_datagram: bool, now: Duration) -> PacketFate;
}

/// A running emulator. Dropping it stops it.
#[derive(Debug)]
pub struct Emulator<F> {
    shared: Arc<EmulatorShared<F>>,
    thread: Option<JoinHandle<EmulatorStats>>,
    streams: Option<JoinHandle<()>>,
}

/// State shared by all emulator threads.
#[derive(Debug)]
pub(crate) struct EmulatorShared<F> {
    fates: Mutex<F>,
    changed: AtomicBool,
    stopping: AtomicBool,
    begun: Instant,
}

impl<F> EmulatorShared<F> {
    pub(crate) fn fates(&self) -> MutexGuard<'_, F> {
        self.fates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Memory::Acquire)
    }

    /// Time since the emulator's start.
    pub(crate) fn elapsed(&self) -> Duration {
        self.begun.elapsed()
    }
}

impl<F: LinkModel> Emulator<F> {
    /// Starts to carry datagrams and streams between hosts of the loopback device. See [`Self::over`] for `raise_priority`.
    ///
    /// # Errors
    /// [`NetemError`] when an address is taken or the kernel refuses.
    pub fn on_loopback(
        loopback: Loopback,
        ports: &ForwardedPorts<'_>,
        fates: F,
        raise_priority: fn() -> bool,
    ) -> Result<Self, NetemError> {
        let datagrams = DatagramSockets::bind(&loopback.relayed(ports.datagrams))?;
        let mut emulator = Self::over(datagrams, fates, raise_priority)?;
        emulator.streams = Some(streams::serve(loopback, ports.streams, &emulator.shared)?);
        Ok(emulator)
    }

    /// Starts to carry datagrams between `hosts`.
    ///
    /// # Errors
    /// [`NetemError`] when an address is taken or the kernel refuses.
    pub fn between(hosts: &[RelayedHost], fates: F) -> Result<Self, NetemError> {
        Self::over(DatagramSockets::bind(hosts)?, fates, || false)
    }

    /// Starts to carry packets over `medium`.
    ///
    /// The emulator's thread first calls `raise_priority`, which returns whether that thread now has real-time priority.
    ///
    /// # Errors
    /// [`NetemError`] when the devices cannot be polled or the thread cannot be started.
    pub fn over(medium: impl PacketIo, fates: F, raise_priority: fn() -> bool) -> Result<Self, NetemError> {
        let shared = Arc::new(EmulatorShared {
            fates: Mutex::new(fates),
            changed: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            begun: Instant::now(),
        });
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC);
        let poll = poll.map_err(|error| NetemError::kernel("polling devices")(error.into()))?;
        for (device, number) in medium.devices().into_iter().zip(0..) {
            let data = epoll::EventData::new_u64(number);
            epoll::add(&poll, device, data, epoll::EventFlags::IN)
                .map_err(|error| NetemError::kernel("polling a device")(error.into()))?;
        }
        let wires = EmulatorLoop {
            shared: Arc::clone(&shared),
            medium: Box::new(medium),
            poll,
            heap: BinaryHeap::new(),
            held: Vec::new(),
            sequence: 0,
            lateness: EmulatorStats::new(),
        };
        let thread = std::thread::Builder::new().name("links".to_owned());
        let thread = thread
            .spawn(move || wires.run(raise_priority()))
            .map_err(NetemError::kernel("starting a thread"))?;
        Ok(Self { shared, thread: Some(thread), streams: None })
    }

    /// Changes the links. What was held is asked for again.
    pub fn change<T>(&self, change: impl FnOnce(&mut F) -> T) -> T {
        let changed = change(&mut self.shared.fates());
        self.shared.changed.store(true, Memory::Release);
        changed
    }

    /// Stops, and tells how late packets were.
    ///
    /// # Errors
    /// [`NetemError::Ended`] when the thread ended before.
    pub fn stop(mut self) -> Result<EmulatorStats, NetemError> {
        self.shared.stopping.store(true, Memory::Release);
        let thread = self.thread.take().ok_or(NetemError::Ended)?;
        // Its streams end with it, in `drop`.
        thread.join().map_err(|_panic| NetemError::Ended)
    }
}

impl<F> Drop for Emulator<F> {
    fn drop(&mut self) {
        self.shared.stopping.store(true, Memory::Release);
        if let Some(thread) = self.thread.take() {
            // Whether it ended well has been told or is of no interest any more.
            drop(thread.join());
        }
        if let Some(streams) = self.streams.take() {
            drop(streams.join());
        }
    }
}

/// A packet waiting for its delivery time.
struct InFlightPacket {
    due: Duration,
    sequence: u64,
    taken: SentPacket,
}

/// State of the emulator's thread.
struct EmulatorLoop<F> {
    shared: Arc<EmulatorShared<F>>,
    medium: Box<dyn PacketIo>,
    poll: OwnedFd,
    heap: BinaryHeap<Reverse<InFlightPacket>>,
    held: Vec<InFlightPacket>,
    sequence: u64,
    lateness: EmulatorStats,
}

impl<F: LinkModel> EmulatorLoop<F> {
    fn run(mut self, is_urgent: bool) -> EmulatorStats {
        self.lateness.set_urgent(is_urgent);
        let mut events = Vec::with_capacity(self.medium.devices().len());
        let mut buffer = vec![0; PACKET].into_boxed_slice();
        while !self.shared.is_stopping() {
            let now = self.shared.elapsed();
            let next = self.heap.peek().map_or(LOOK, |Reverse(packet)| packet.due.saturating_sub(now));
            let wait = Timespec::try_from(next.min(LOOK)).unwrap_or_default();
            events.clear();
            // An interrupted wait is a wait that ended early.
            let _interrupted =
                epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut events), Some(&wait));
            for event in &events {
                self.read(usize::try_from(event.data.u64()).unwrap_or(usize::MAX), &mut buffer);
            }
            if self.shared.changed.swap(false, Memory::AcqRel) {
                for packet in std::mem::take(&mut self.held) {
                    self.carry(packet);
                }
            }
            self.deliver();
        }
        self.lateness
    }

    /// Takes what a host sent.
    fn read(&mut self, device: usize, buffer: &mut [u8]) {
        for _packet in 0..BATCH {
            let Some(taken) = self.medium.take(device, buffer) else { return };
            let Some(taken) = taken else { continue };
            if self.heap.len() + self.held.len() >= UNDER_WAY {
                self.lateness.drop_one();
                continue;
            }
            self.carry(InFlightPacket { due: Duration::ZERO, sequence: 0, taken });
        }
    }

    /// Asks for a packet's fate.
    fn carry(&mut self, packet: InFlightPacket) {
        let now = self.shared.elapsed();
        let SentPacket { from, to, is_datagram, bytes } = &packet.taken;
        let fate = self.shared.fates().fate(*from, *to, bytes.len(), *is_datagram, now);
        match fate {
            PacketFate::Arrives(due) => self.push(InFlightPacket { due, ..packet }),
            PacketFate::Twice(first, second) => {
                let again = InFlightPacket { due: second, sequence: 0, taken: packet.taken.clone() };
                self.push(InFlightPacket { due: first, ..packet });
                self.push(again);
            }
            PacketFate::Held => self.held.push(packet),
            PacketFate::Lost => {}
        }
    }

    fn push(&mut self, packet: InFlightPacket) {
        self.sequence += 1;
        self.heap.push(Reverse(InFlightPacket { sequence: self.sequence, ..packet }));
    }

    /// Hands over what is due.
    fn deliver(&mut self) {
        loop {
            let now = self.shared.elapsed();
            match self.heap.peek() {
                Some(Reverse(packet)) if packet.due <= now => {}
                Some(_) | None => return,
            }
            let Some(Reverse(packet)) = self.heap.pop() else { return };
            match self.medium.deliver(&packet.taken) {
                Ok(()) => self.lateness.note(now.saturating_sub(packet.due)),
                Err(_no_room_or_host_gone) => self.lateness.drop_one(),
            }
        }
    }
}

impl PartialEq for InFlightPacket {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for InFlightPacket {}

impl PartialOrd for InFlightPacket {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for InFlightPacket {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.due, self.sequence).cmp(&(other.due, other.sequence))
    }
}
