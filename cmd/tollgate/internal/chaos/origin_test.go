//go:build linux

package chaos

import (
	"bufio"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// socketInode returns the inode of the loopback socket that connects two ports.
func socketInode(from, to int) (string, bool) {
	f, err := os.Open("/proc/net/tcp")
	if err != nil {
		return "", false
	}
	defer f.Close()
	const loopback = "0100007F"
	// sl local_address rem_address st queues timer retransmits uid timeout inode
	pair := fmt.Appendf(nil, " %s:%04X %s:%04X ", loopback, from, loopback, to)
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if !bytes.Contains(lines.Bytes(), pair) { // fast path, since there can be thousands of closed connections
			continue
		}
		if fields := strings.Fields(lines.Text()); len(fields) > 9 && fields[9] != "0" {
			return fields[9], true
		}
	}
	return "", false
}

// hasSocket reports whether a process has the socket open.
func hasSocket(pid int, inode string) bool {
	if pid == 0 {
		return false
	}
	dir := fmt.Sprintf("/proc/%d/fd", pid)
	entries, err := os.ReadDir(dir)
	if err != nil {
		return false
	}
	for _, e := range entries {
		if to, err := os.Readlink(filepath.Join(dir, e.Name())); err == nil && to == "socket:["+inode+"]" {
			return true
		}
	}
	return false
}
