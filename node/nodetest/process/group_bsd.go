//go:build unix && !linux

package process

import (
	"os/exec"
	"syscall"
)

// attributes puts a child in a new process group. These systems cannot signal it when the parent dies.
func attributes(syscall.Signal) *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// awaitEnd waits for and reaps the process. Any children it leaves keep running.
func awaitEnd(cmd *exec.Cmd) { _ = cmd.Wait() }
