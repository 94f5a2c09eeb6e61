package fastsync

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/baton-ha/baton/blockstore/block"
	"github.com/baton-ha/baton/blockstore/merkle"
)

const (
	pathStates  = "/sync/v1/states"
	pathState   = "/sync/v1/state/" // followed by the hash of the top node
	pathNodes   = "/sync/v1/nodes"
	pathBlocks  = "/sync/v1/blocks"
	pathHeaders = "/sync/v1/headers"
	pathRepair  = "/sync/v1/repair" // only for members

	// headerNext is the HTTP header that contains the position at which to resume. It is set if a response ends before
	// the end of the subtree.
	headerNext = "Baton-Next"
	// headerCluster is the HTTP header that contains the server's cluster ID. It is sent only to members.
	headerCluster = "Baton-Cluster"

	// chunkBytes is the target size of a response. The server stops adding nodes, blocks or headers at this size, but
	// always includes at least one.
	chunkBytes = 1 << 20
	// maxFinalBytes is the maximum size of a frame that contains a final block.
	maxFinalBytes = 4 + block.MaxBlockBytes + block.MaxEventsBytes + finalTrailerBytes
	// maxStates is the maximum number of states listed in a response.
	maxStates = 8
	// maxPositions and maxPositionsBytes limit the body of a request for individual nodes.
	maxPositions      = 2048
	maxPositionsBytes = 128 << 10
	// maxNibbles is the maximum length of a position.
	maxNibbles = 2 * merkle.MaxKeyBytes
)

// errMalformed is returned for data that does not conform to the wire format.
var errMalformed = errors.New("malformed")

func malformedError(format string, args ...any) error {
	return fmt.Errorf("%w: %s", errMalformed, fmt.Sprintf(format, args...))
}

// position is the path from the root of the Merkle tree to a node. It stores one nibble per byte, and its text form is
// one hex digit per nibble.
type position []byte

const hexDigits = "0123456789abcdef"

func (p position) String() string {
	var b strings.Builder
	for _, nibble := range p {
		b.WriteByte(hexDigits[nibble&0x0f])
	}
	return b.String()
}

func parsePosition(text string) (position, error) {
	if len(text) > maxNibbles {
		return nil, malformedError("position is too long (%d nibbles)", len(text))
	}
	p := make(position, len(text))
	for i := range len(text) {
		n := strings.IndexByte(hexDigits, text[i])
		if n < 0 {
			return nil, malformedError("position %q is not lower-case hexadecimal", text)
		}
		p[i] = byte(n)
	}
	return p, nil
}

// signedHeader is a final block without its transactions.
type signedHeader struct {
	block.Header
	hash  block.Hash
	sig   block.Signature
	cterm uint64
}

func newSignedHeader(f block.Final) signedHeader {
	return signedHeader{Header: f.Block.Header, hash: f.Block.Hash(), sig: f.Signature, cterm: f.CTerm}
}

// stateList is the response to GET /sync/v1/states.
type stateList struct {
	chainID string
	genesis block.Hash
	tip     *signedHeader // nil if no block is final yet
	list    []signedHeader
}

func (s *stateList) encode() []byte {
	b := appendFrame(nil, []byte(s.chainID))
	b = appendFrame(b, s.genesis[:])
	if s.tip == nil {
		return b
	}
	for _, h := range append([]signedHeader{*s.tip}, s.list...) {
		b = appendFrame(b, binary.BigEndian.AppendUint64(append(h.Encode(), h.sig[:]...), h.cterm))
	}
	return b
}

// maxStatesBytes is the maximum size of an encoded stateList.
const maxStatesBytes = 1<<10 + (maxStates+1)*(block.MaxHeaderBytes+finalTrailerBytes+4)

// decodeStates decodes a stateList and computes the hashes. It does not verify signatures.
func decodeStates(r io.Reader) (s stateList, err error) {
	f := newFrameReader(r)
	chainID, err := f.nextRequired(block.MaxStringBytes)
	if err != nil {
		return stateList{}, err
	}
	s.chainID = string(chainID)
	genesis, err := f.nextRequired(block.HashBytes)
	if err != nil {
		return stateList{}, err
	}
	if copy(s.genesis[:], genesis) != block.HashBytes {
		return stateList{}, malformedError("genesis hash is too short (%d bytes)", len(genesis))
	}
	for {
		frame, err := f.next(block.MaxHeaderBytes + finalTrailerBytes)
		if err == io.EOF { //nolint:errorlint // the end of the answer
			return s, nil
		}
		if err != nil {
			return stateList{}, err
		}
		h, err := decodeSignedHeader(frame)
		if err != nil {
			return stateList{}, err
		}
		switch {
		case s.tip == nil:
			s.tip = &h
		case len(s.list) == maxStates:
			return stateList{}, malformedError("response lists more than %d states", maxStates)
		default:
			s.list = append(s.list, h)
		}
	}
}

func decodeSignedHeader(frame []byte) (h signedHeader, err error) {
	enc, sig, cterm, err := splitBlockFrame(frame)
	if err != nil {
		return signedHeader{}, err
	}
	if h.Header, err = block.DecodeHeader(enc); err != nil {
		return signedHeader{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	h.hash = h.Hash()
	h.sig = sig
	h.cterm = cterm
	return h, nil
}

// frameReader reads length-prefixed frames from a response, reusing a single buffer.
type frameReader struct {
	r   *bufio.Reader
	buf []byte
}

func newFrameReader(r io.Reader) *frameReader { return &frameReader{r: bufio.NewReaderSize(r, 64<<10)} }

// next returns the next frame of at most limit bytes, or io.EOF at the end. The frame is valid until the next call.
func (f *frameReader) next(limit int) ([]byte, error) {
	var head [4]byte
	if _, err := io.ReadFull(f.r, head[:]); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) {
			return nil, malformedError("response is truncated")
		}
		return nil, err
	}
	n := binary.BigEndian.Uint32(head[:])
	if uint64(n) > uint64(limit) {
		return nil, malformedError("frame of %d bytes exceeds the limit of %d", n, limit)
	}
	return f.readBytes(int(n))
}

// nextRequired is like next, but treats the end of the response as an error.
func (f *frameReader) nextRequired(limit int) ([]byte, error) {
	frame, err := f.next(limit)
	if err == io.EOF { //nolint:errorlint // unexpected here
		return nil, malformedError("response is truncated")
	}
	return frame, err
}

// readBytes returns the next n bytes. The buffer grows only as data arrives, so a peer cannot force a large allocation
// just by declaring a large length.
func (f *frameReader) readBytes(n int) ([]byte, error) {
	f.buf = f.buf[:0]
	for len(f.buf) < n {
		at := len(f.buf)
		step := min(n-at, max(at, 64<<10))
		f.buf = append(f.buf, make([]byte, step)...)
		if _, err := io.ReadFull(f.r, f.buf[at:]); err != nil {
			if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
				return nil, malformedError("response is truncated")
			}
			return nil, err
		}
	}
	return f.buf, nil
}

func appendFrame(buf, frame []byte) []byte {
	buf = binary.BigEndian.AppendUint32(buf, uint32(len(frame)))
	return append(buf, frame...)
}

// finalTrailerBytes is the size of the trailer that ends a frame with a final block or its header: the signature and
// the commit certificate term.
const finalTrailerBytes = block.SignatureBytes + 8

// finalFrameBytes returns the size of the frame that [appendFinalBlock] appends for f.
func finalFrameBytes(f block.Final) int { return 4 + f.Size() + finalTrailerBytes }

func appendFinalBlock(buf []byte, f block.Final) []byte {
	buf = binary.BigEndian.AppendUint32(buf, uint32(finalFrameBytes(f)))
	buf = f.Block.Append(binary.BigEndian.AppendUint32(buf, uint32(f.Block.Size())))
	buf = append(f.Events.Append(buf), f.Signature[:]...)
	return binary.BigEndian.AppendUint64(buf, f.CTerm)
}

// splitBlockFrame splits a frame into its encoded content, the signature and the commit certificate term.
func splitBlockFrame(frame []byte) (enc []byte, sig block.Signature, cterm uint64, err error) {
	if len(frame) < finalTrailerBytes {
		return nil, sig, 0, malformedError("block frame is too short (%d bytes)", len(frame))
	}
	enc, tail := frame[:len(frame)-finalTrailerBytes], frame[len(frame)-finalTrailerBytes:]
	copy(sig[:], tail)
	return enc, sig, binary.BigEndian.Uint64(tail[block.SignatureBytes:]), nil
}

// decodeFinalBlock decodes a frame written by [appendFinalBlock], and verifies the events against the block's header.
// If omitEvents is set, the frame must contain no events.
func decodeFinalBlock(frame []byte, omitEvents bool) (f block.Final, err error) {
	enc, sig, cterm, err := splitBlockFrame(frame)
	if err != nil {
		return f, err
	}
	if len(enc) < 4 || uint64(binary.BigEndian.Uint32(enc)) > uint64(len(enc)-4) {
		return f, malformedError("block frame is truncated")
	}
	end := 4 + int(binary.BigEndian.Uint32(enc))
	if omitEvents && end < len(enc) {
		return f, malformedError("block frame contains events that were not requested")
	}
	if f.Block, err = block.Decode(enc[4:end]); err == nil && !omitEvents {
		f.Events, err = block.DecodeEventsOf(&f.Block.Header, enc[end:])
	}
	if err != nil {
		return block.Final{}, fmt.Errorf("%w: %w", errMalformed, err)
	}
	f.Signature, f.CTerm = sig, cterm
	return f, nil
}
