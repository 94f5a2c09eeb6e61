package server

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
)

// If another block takes a large block's height while it is being sent, the response must not mix the two.
func TestResponseDoesNotMixTwoBlocks(t *testing.T) {
	const cachedSum = 1
	s := &Server{large: newLargeBlockCache(1 << 20)}
	s.large.add(&encodedBlock{height: 1, json: []byte("{}"), sum: cachedSum})
	for startedSum, want := range map[uint32]error{cachedSum: nil, cachedSum + 1: io.ErrUnexpectedEOF} {
		recorder := httptest.NewRecorder()
		w := &responseWriter{ResponseWriter: recorder, control: http.NewResponseController(recorder)}
		started := &blockResponse{height: 1, size: 2, sum: startedSum, chunk: []byte("{")}
		if err := s.writeBlock(t.Context(), w, started); !errors.Is(err, want) {
			t.Errorf("checksum %d: got %v, want %v", startedSum, err, want)
		}
	}
}
