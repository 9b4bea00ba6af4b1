//go:build !unix

package process

import (
	"os"
	"os/exec"
	"syscall"
)

// attributes returns the defaults, because these systems have no process groups.
func attributes(syscall.Signal) *syscall.SysProcAttr { return &syscall.SysProcAttr{} }

// awaitEnd waits for and reaps the process. Any children it leaves keep running.
func awaitEnd(cmd *exec.Cmd) { _ = cmd.Wait() }

// signalGroup kills the process, the only signal that these systems support.
func signalGroup(p *os.Process, _ syscall.Signal) { _ = p.Kill() }

// terminate kills the process, because there is no graceful alternative.
func terminate(p *os.Process) { _ = p.Kill() }

// exitedCleanly accepts any exit, since terminate always kills.
func exitedCleanly(*os.ProcessState) bool { return true }
