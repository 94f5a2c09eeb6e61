package sandbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// MTU is the MTU of all devices in bytes, the same as Ethernet's.
const MTU = 1500

const (
	deviceName = "eth0"
	// neighbourMAC is the hardware address of all other hosts. One is enough, because packets are forwarded by their
	// IP address.
	neighbourMAC = "\x02\x00\x00\x00\x00\x01"

	ethernetHeaderBytes = 14
	arpBytes            = 28
	arpRequest          = 1
	arpReply            = 2
)

// Device is the far end of a host's Ethernet interface (a TAP device). It exchanges IPv4 packets with the host, and
// responds to the host's ARP requests on behalf of its neighbours.
type Device struct {
	Addr netip.Addr

	tap     *os.File
	control *os.File // a socket in the host's namespace, for changing its ARP cache
	mac     net.HardwareAddr
	frame   [ethernetHeaderBytes + MTU]byte // used only by Read

	hidden     sync.Map // set of the netip.Addr values for which ARP requests get no reply
	ignoredARP atomic.Int64
}

// newDevice creates a device in the namespace of the calling thread.
func newDevice(addr netip.Addr) (*Device, error) {
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, fmt.Errorf("%w: /dev/net/tun: %w", ErrUnavailable, err)
	}
	d, err := attachDevice(fd, addr)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%w: create a TAP device: %w", ErrUnavailable, err), unix.Close(fd))
	}
	return d, nil
}

// attachDevice creates and configures the interface for fd, a new descriptor of /dev/net/tun.
func attachDevice(fd int, addr netip.Addr) (*Device, error) {
	req, err := unix.NewIfreq(deviceName)
	if err != nil {
		return nil, err
	}
	req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, req); err != nil {
		return nil, err
	}
	if err := configure(deviceName, addr); err != nil {
		return nil, err
	}
	iface, err := net.InterfaceByName(deviceName)
	if err != nil {
		return nil, err
	}
	control, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("socket: %w", err)
	}
	return &Device{
		Addr: addr, mac: iface.HardwareAddr, tap: os.NewFile(uintptr(fd), "tap "+addr.String()),
		control: os.NewFile(uintptr(control), "socket "+addr.String()),
	}, nil
}

// Read returns the next IPv4 packet that the host sends. It must not be called concurrently.
func (d *Device) Read(packet []byte) (int, error) {
	for {
		n, err := d.tap.Read(d.frame[:])
		if err != nil {
			return 0, err
		}
		payload := d.frame[min(n, ethernetHeaderBytes):n]
		switch binary.BigEndian.Uint16(d.frame[12:]) {
		case unix.ETH_P_IP:
			return copy(packet, payload), nil
		case unix.ETH_P_ARP:
			d.handleARP(payload)
		}
	}
}

// Write delivers one IPv4 packet to the host.
func (d *Device) Write(packet []byte) (int, error) {
	if err := d.writeFrame(unix.ETH_P_IP, packet); err != nil {
		return 0, err
	}
	return len(packet), nil
}

func (d *Device) writeFrame(etherType uint16, payload []byte) error {
	_, err := d.tap.Write(slices.Concat([]byte(d.mac), []byte(neighbourMAC),
		binary.BigEndian.AppendUint16(nil, etherType), payload))
	return err
}

// handleARP replies to an ARP request (RFC 826), unless it asks for a hidden neighbour.
func (d *Device) handleARP(p []byte) {
	if len(p) < arpBytes || p[7] != arpRequest {
		return
	}
	formats, sender, target := p[:6], p[8:18], p[24:28]
	if _, hidden := d.hidden.Load(netip.AddrFrom4([4]byte(target))); hidden {
		d.ignoredARP.Add(1)
		return
	}
	// If the write fails, the host repeats its request.
	_ = d.writeFrame(unix.ETH_P_ARP, slices.Concat(formats, []byte{0, arpReply}, []byte(neighbourMAC), target, sender))
}

// HideNeighbour stops replying to ARP requests for addr, as if that machine were powered off. It also removes addr from
// the host's ARP cache, where it would otherwise remain for up to a minute.
func (d *Device) HideNeighbour(addr netip.Addr) error {
	d.hidden.Store(addr, true)
	req := struct { // struct arpreq in arp(7)
		addr unix.RawSockaddrInet4
		_    [52]byte
	}{addr: unix.RawSockaddrInet4{Family: unix.AF_INET, Addr: addr.As4()}}
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, d.control.Fd(), unix.SIOCDARP, uintptr(unsafe.Pointer(&req)))
	if errno != 0 && errno != unix.ENXIO { // ENXIO means that there was no entry
		return fmt.Errorf("remove %v from the ARP cache of %v: %w", addr, d.Addr, errno)
	}
	return nil
}

// RevealNeighbours undoes all calls to [Device.HideNeighbour], and returns how many ARP requests got no reply.
func (d *Device) RevealNeighbours() int64 {
	d.hidden.Clear()
	return d.ignoredARP.Swap(0)
}

// Close removes the device.
func (d *Device) Close() error { return errors.Join(d.tap.Close(), d.control.Close()) }
