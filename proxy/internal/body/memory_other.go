//go:build !linux

package body

// moreMemory appends a piece from the heap, because madvise behaves differently across other systems.
func moreMemory(pieces [][]byte, size int) [][]byte { return append(pieces, make([]byte, size)) }

// cool leaves a free piece to the garbage collector.
func cool([]byte) bool { return false }
