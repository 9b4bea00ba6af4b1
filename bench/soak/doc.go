// Package soak contains only tests. They send mixed traffic to one node and watch for memory, goroutine and
// file descriptor leaks. For a long run, use `make soak DURATION=10m`.
package soak
