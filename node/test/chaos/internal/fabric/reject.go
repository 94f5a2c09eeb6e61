package fabric

import "encoding/binary"

// Sizes of headers without options, in bytes.
const (
	ipHeader  = 20
	tcpHeader = 20
)

// protoTCP is TCP's protocol number in the IPv4 header.
const protoTCP = 6

// TCP flags.
const (
	tcpFin = 1 << 0
	tcpSyn = 1 << 1
	tcpRst = 1 << 2
	tcpAck = 1 << 4
)

// rejectReply returns the TCP reset that a firewall would send to reject p. It returns nil if no reply is due.
func rejectReply(p []byte) []byte {
	if len(p) < ipHeader || p[0]>>4 != 4 {
		return nil
	}
	ihl := int(p[0]&0x0f) * 4
	fragment := binary.BigEndian.Uint16(p[6:8]) & 0x1fff
	if ihl < ipHeader || len(p) < ihl || fragment != 0 || p[9] != protoTCP {
		return nil
	}
	return tcpReset(p, p[ihl:])
}

// tcpReset returns the RST segment that a closed port would send (RFC 9293, section 3.5.2). It uses valid sequence
// numbers, so that the sender accepts it.
func tcpReset(ip, seg []byte) []byte {
	if len(seg) < tcpHeader {
		return nil
	}
	flags := seg[13]
	offset := int(seg[12]>>4) * 4
	if flags&tcpRst != 0 || offset < tcpHeader || len(seg) < offset {
		return nil
	}
	out := newReply(ip)
	t := out[ipHeader:]
	copy(t[0:2], seg[2:4])
	copy(t[2:4], seg[0:2])
	t[12] = tcpHeader / 4 << 4
	if flags&tcpAck != 0 {
		copy(t[4:8], seg[8:12]) // the acknowledged number is the next one that the sender expects
		t[13] = tcpRst
	} else {
		length := uint32(len(seg) - offset)
		if flags&tcpSyn != 0 {
			length++
		}
		if flags&tcpFin != 0 {
			length++
		}
		binary.BigEndian.PutUint32(t[8:12], binary.BigEndian.Uint32(seg[4:8])+length)
		t[13] = tcpRst | tcpAck
	}
	pseudo := make([]byte, 0, 12+tcpHeader)
	pseudo = append(pseudo, out[12:20]...)
	pseudo = append(pseudo, 0, protoTCP, 0, tcpHeader)
	pseudo = append(pseudo, t...)
	binary.BigEndian.PutUint16(t[16:18], checksum(pseudo))
	return out
}

// newReply returns an IPv4 packet to the sender of ip, with room for a TCP header.
func newReply(ip []byte) []byte {
	out := make([]byte, ipHeader+tcpHeader)
	out[0] = 0x45
	out[8] = 64
	out[9] = protoTCP
	binary.BigEndian.PutUint16(out[2:4], uint16(len(out)))
	copy(out[12:16], ip[16:20])
	copy(out[16:20], ip[12:16])
	binary.BigEndian.PutUint16(out[10:12], checksum(out[:ipHeader]))
	return out
}

// checksum returns the Internet checksum of b. The checksum field in b must be zero.
func checksum(b []byte) uint16 {
	sum := uint32(0)
	for ; len(b) >= 2; b = b[2:] {
		sum += uint32(binary.BigEndian.Uint16(b))
	}
	if len(b) == 1 {
		sum += uint32(b[0]) << 8
	}
	for sum>>16 != 0 {
		sum = sum&0xffff + sum>>16
	}
	return ^uint16(sum)
}
