//go:build unix

package process

import (
	"os"
	"syscall"
)

// signalGroup signals the process group. It ignores errors, which mean that the group has already exited.
func signalGroup(p *os.Process, s syscall.Signal) { _ = syscall.Kill(-p.Pid, s) }

// terminate sends SIGTERM to the process only, leaving it to stop its own children.
func terminate(p *os.Process) { _ = p.Signal(syscall.SIGTERM) }

// exitedCleanly reports whether a process exited cleanly after SIGTERM. Dying of the signal counts, because the
// process may not have installed its handler yet.
func exitedCleanly(state *os.ProcessState) bool {
	if state.Success() {
		return true
	}
	status, ok := state.Sys().(syscall.WaitStatus)
	if !ok {
		return false
	}

	if status.Signaled() {
		return status.Signal() == syscall.SIGTERM
	}
	return status.Exited() && status.ExitStatus() == 128+int(syscall.SIGTERM) // the convention of shells and HAProxy
}
