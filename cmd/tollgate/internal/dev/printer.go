package dev

import (
	"context"
	"fmt"
	"io"
	"sync"
)

// printer is the terminal, which several goroutines write to.
type printer struct {
	mu sync.Mutex
	w  io.Writer
	// failed gets the error of the first write that fails: nobody reads any more.
	failed context.CancelCauseFunc
}

// Write writes whole lines (io.Writer).
func (p *printer) Write(text []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	n, err := p.w.Write(text)
	if err != nil {
		p.failed(fmt.Errorf("nobody reads the output: %w", err))
	}
	return n, err
}

func (p *printer) printf(format string, args ...any) {
	fmt.Fprintf(p, format, args...) // an error ends the run
}
