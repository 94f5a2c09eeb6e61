package delay

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	offloadHeaderBytes = 10 // struct virtio_net_hdr, which precedes each packet
	ipv4HeaderBytes    = 20 // ends with the destination address
)

// Router forwards IPv4 packets between TUN devices, and delays each packet by half a round trip. The devices offload
// checksums and segmentation as a network card does, so a TCP write of up to 64 KiB passes as one packet.
type Router struct {
	line    *Line
	devices sync.Map // netip.Addr to file descriptor
	buffer  [offloadHeaderBytes + 1<<16]byte
}

// NewRouter starts a router without devices.
func NewRouter(roundTrip time.Duration) (*Router, error) {
	line, err := NewLine(roundTrip / 2)
	return &Router{line: line}, err
}

// AddDevice creates a TUN device that receives the packets for addr. The caller moves the device to the network
// namespace that owns addr. meter records the delays of the packets that are sent through the device.
func (r *Router) AddDevice(name string, addr netip.Addr, meter *Meter) error {
	req, err := unix.NewIfreq(name)
	if err != nil {
		return err
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	req.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI | unix.IFF_VNET_HDR)
	if err = unix.IoctlIfreq(fd, unix.TUNSETIFF, req); err == nil {
		err = unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, unix.TUN_F_CSUM|unix.TUN_F_TSO4)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("create a TUN device: %w", err), unix.Close(fd))
	}
	r.devices.Store(addr, fd)
	return r.line.Watch(fd, r, meter)
}

// Receive implements [Source]. Like any router, it drops the packets that it cannot deliver.
func (r *Router) Receive(fd int) func() {
	const headers = offloadHeaderBytes + ipv4HeaderBytes
	n, err := unix.Read(fd, r.buffer[:])
	if version := r.buffer[offloadHeaderBytes] >> 4; err != nil || n < headers || version != 4 {
		return nil
	}
	device, ok := r.devices.Load(netip.AddrFrom4([4]byte(r.buffer[headers-4:])))
	if !ok {
		return nil
	}
	packet := bytes.Clone(r.buffer[:n])
	return func() { _, _ = unix.Write(device.(int), packet) }
}
