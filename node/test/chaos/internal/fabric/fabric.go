package fabric

import (
	"container/heap"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/baton-ha/baton/node/test/chaos/internal/sandbox"
)

// Cut is the state of a link.
type Cut uint8

// The states of a link.
const (
	Connected Cut = iota
	// Drop silently discards all packets.
	Drop
	// Reject actively refuses all packets, like a firewall.
	Reject
)

// Rule describes what happens to the packets on a link. The zero value delivers them immediately.
type Rule struct {
	Cut Cut
	// Loss and Repeat are the probabilities that a packet is lost or delivered twice.
	Loss, Repeat float64
	// Delay is added to each packet. A random time of up to Jitter is added too, so that packets overtake each other.
	Delay, Jitter time.Duration
	// MaxBytes is the size of the largest packet that is delivered. 0 means no limit.
	MaxBytes int
	// Bandwidth is in bytes per second; 0 means no limit. All rate-limited links from one device share a 20 ms queue.
	Bandwidth int
}

const longestQueue = 20 * time.Millisecond

// Stats counts packets.
type Stats struct {
	Carried  int64 `json:"carried"`
	Dropped  int64 `json:"dropped"`
	Rejected int64 `json:"rejected"`
	Delayed  int64 `json:"delayed"`
	Repeated int64 `json:"repeated"`
}

// Fabric connects devices. Create it with [New].
type Fabric struct {
	ports    []*port
	rules    []atomic.Pointer[Rule] // from*len(ports) + to
	minDelay []time.Duration        // same index; fixed delay, in addition to the rule's
	wg       sync.WaitGroup

	carried, dropped, rejected, delayed, repeated atomic.Int64
}

type port struct {
	f      *Fabric
	i      int
	device *sandbox.Device
	rng    *rand.Rand // used only by read
	free   time.Time  // when the Rule.Bandwidth queue drains; used only by read

	mu     sync.Mutex
	queue  delayQueue
	signal chan struct{}
	done   chan struct{}
}

// New connects the devices and forwards packets until Close is called. The seed determines which packets are lost.
// Links among devices[:distant] have a fixed round-trip time of rtt, in addition to any delay from rules. The other
// links have no fixed delay.
func New(seed uint64, rtt time.Duration, distant int, devices ...*sandbox.Device) *Fabric {
	f := &Fabric{
		rules:    make([]atomic.Pointer[Rule], len(devices)*len(devices)),
		minDelay: make([]time.Duration, len(devices)*len(devices)),
	}
	for i := range distant {
		for j := range distant {
			f.minDelay[i*len(devices)+j] = rtt / 2
		}
	}
	for i := range f.rules {
		f.rules[i].Store(&Rule{})
	}
	for i, device := range devices {
		f.ports = append(f.ports, &port{
			f: f, i: i, device: device, rng: rand.New(rand.NewPCG(seed, uint64(i))),
			signal: make(chan struct{}, 1), done: make(chan struct{}),
		})
	}
	for _, p := range f.ports {
		f.wg.Go(p.read)
		f.wg.Go(p.deliver)
	}
	return f
}

// Close closes the devices and waits for all goroutines to exit.
func (f *Fabric) Close() error {
	var errs []error
	for _, p := range f.ports {
		if err := p.device.Close(); err != nil && !errors.Is(err, os.ErrClosed) {
			errs = append(errs, fmt.Errorf("device %v: %w", p.device.Addr, err))
		}
		close(p.done)
	}
	f.wg.Wait()
	return errors.Join(errs...)
}

// Set changes the rule of the link between two devices. from and to are their indexes in the arguments of [New].
func (f *Fabric) Set(from, to int, r Rule) { f.rules[from*len(f.ports)+to].Store(&r) }

// Get returns the rule of a link.
func (f *Fabric) Get(from, to int) Rule { return *f.rules[from*len(f.ports)+to].Load() }

// Device returns the device with the given index in the arguments of [New].
func (f *Fabric) Device(i int) *sandbox.Device { return f.ports[i].device }

// Stats returns the packet counts since New.
func (f *Fabric) Stats() Stats {
	return Stats{
		Carried: f.carried.Load(), Dropped: f.dropped.Load(), Rejected: f.rejected.Load(),
		Delayed: f.delayed.Load(), Repeated: f.repeated.Load(),
	}
}

func (p *port) read() {
	buf := make([]byte, sandbox.MTU)
	for {
		n, err := p.device.Read(buf)
		if err != nil {
			return // the device was closed
		}
		dst, ok := destination(buf[:n])
		if !ok {
			continue
		}
		to := slices.IndexFunc(p.f.ports, func(q *port) bool { return q.device.Addr == dst })
		if to < 0 || to == p.i {
			continue
		}
		p.forward(buf[:n], p.f.ports[to])
	}
}

// forward applies the link's rule to a packet and delivers it. The packet is valid only during the call.
func (p *port) forward(packet []byte, to *port) {
	f := p.f
	r := f.Get(p.i, to.i)
	switch {
	case r.Cut == Reject:
		f.rejected.Add(1)
		if reply := rejectReply(packet); reply != nil {
			p.write(reply)
		}
		return
	case r.Cut == Drop, r.MaxBytes > 0 && len(packet) > r.MaxBytes, r.Loss > 0 && p.rng.Float64() < r.Loss:
		f.dropped.Add(1)
		return
	}
	var queued time.Duration
	if r.Bandwidth > 0 {
		if queued = max(0, time.Until(p.free)); queued > longestQueue {
			f.dropped.Add(1)
			return
		}
		queued += time.Duration(len(packet)) * time.Second / time.Duration(r.Bandwidth)
		p.free = time.Now().Add(queued)
	}
	copies := 1
	if r.Repeat > 0 && p.rng.Float64() < r.Repeat {
		copies = 2
		f.repeated.Add(1)
	}
	for range copies {
		delay := queued + r.Delay + f.minDelay[p.i*len(f.ports)+to.i]
		if r.Jitter > 0 {
			delay += time.Duration(p.rng.Int64N(int64(r.Jitter)))
		}
		f.carried.Add(1)
		if delay == 0 {
			to.write(packet)
			continue
		}
		f.delayed.Add(1)
		to.enqueue(delayedPacket{at: time.Now().Add(delay), from: p.i, packet: slices.Clone(packet)})
	}
}

// write delivers a packet to the port's host. If the host does not accept it, the packet is lost.
func (p *port) write(packet []byte) { _, _ = p.device.Write(packet) }

func (p *port) enqueue(l delayedPacket) {
	p.mu.Lock()
	heap.Push(&p.queue, l)
	p.mu.Unlock()
	select {
	case p.signal <- struct{}{}:
	default:
	}
}

// deliver writes each delayed packet when it is due.
func (p *port) deliver() {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		wait := time.Hour
		for {
			p.mu.Lock()
			if len(p.queue) == 0 {
				p.mu.Unlock()
				break
			}
			if d := time.Until(p.queue[0].at); d > 0 {
				wait = d
				p.mu.Unlock()
				break
			}
			l := heap.Pop(&p.queue).(delayedPacket)
			p.mu.Unlock()
			if p.f.Get(l.from, p.i).Cut != Connected {
				p.f.dropped.Add(1)
				continue
			}
			p.write(l.packet)
		}
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-p.signal:
		case <-p.done:
			return
		}
	}
}

type delayedPacket struct {
	at     time.Time
	from   int
	packet []byte
}

type delayQueue []delayedPacket

func (d delayQueue) Len() int           { return len(d) }
func (d delayQueue) Less(i, j int) bool { return d[i].at.Before(d[j].at) }
func (d delayQueue) Swap(i, j int)      { d[i], d[j] = d[j], d[i] }
func (d *delayQueue) Push(x any)        { *d = append(*d, x.(delayedPacket)) }
func (d *delayQueue) Pop() any {
	old := *d
	x := old[len(old)-1]
	old[len(old)-1] = delayedPacket{}
	*d = old[:len(old)-1]
	return x
}

// destination returns the destination address of an IPv4 packet.
func destination(p []byte) (netip.Addr, bool) {
	if len(p) < ipHeader || p[0]>>4 != 4 {
		return netip.Addr{}, false
	}
	return netip.AddrFrom4([4]byte(p[16:20])), true
}
