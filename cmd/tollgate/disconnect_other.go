//go:build !linux

package main

// disconnect does nothing. It is only needed on Linux, where stuck disk I/O can keep an exiting process alive.
func disconnect() {}
