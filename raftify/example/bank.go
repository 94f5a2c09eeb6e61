package main

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"sync"
)

// bank stands for any receiver that fences. The check of the token and the effect are one atomic step. A real receiver
// stores the token in the same transaction as the effect.
type bank struct {
	mu        sync.Mutex
	token     uint64    // the greatest one so far
	last      int       // the invoice that was paid last
	statement io.Writer // receives a line for each payment
}

// ServeHTTP pays an invoice for a POST. It answers each request with the invoice that was paid last.
func (b *bank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	token, badToken := strconv.ParseUint(query.Get("token"), 10, 64)
	invoice, badInvoice := strconv.Atoi(query.Get("invoice"))
	if badToken != nil || badInvoice != nil {
		http.Error(w, "token and invoice must be numbers", http.StatusBadRequest)
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if token < b.token {
		http.Error(w, "the token is outdated", http.StatusConflict)
		return
	}
	b.token = token
	if r.Method == http.MethodPost {
		b.last = invoice
		_, _ = fmt.Fprintf(b.statement, "invoice %d paid by %s with token %d\n", invoice, query.Get("payer"), token)
	}
	_, _ = fmt.Fprintln(w, b.last)
}
