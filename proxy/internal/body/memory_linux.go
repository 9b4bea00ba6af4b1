package body

import "golang.org/x/sys/unix"

// slab is the size of each mapping. Pages only use memory once they are written.
const slab = 4 << 20

// moreMemory appends pieces of fresh memory.
func moreMemory(pieces [][]byte, size int) [][]byte {
	b, err := unix.Mmap(-1, 0, slab, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE|unix.MAP_NORESERVE)
	if err != nil { // out of address space, so fall back to the heap
		return append(pieces, make([]byte, size))
	}
	// With huge pages, touching one byte would commit the whole page.
	_ = unix.Madvise(b, unix.MADV_NOHUGEPAGE)
	for ; len(b) >= size; b = b[size:] {
		pieces = append(pieces, b[:size:size])
	}
	return pieces
}

// cool returns a free piece's memory to the system, and reports whether the piece can be reused.
func cool(p []byte) bool { return unix.Madvise(p, unix.MADV_DONTNEED) == nil }
