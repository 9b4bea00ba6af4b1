package process

import (
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"
)

// attributes puts a child in a new process group, and asks the kernel to signal it if the parent dies.
func attributes(orphaned syscall.Signal) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: orphaned}
}

// awaitEnd waits for the process to exit without reaping it, so that its PID cannot be reused yet.
func awaitEnd(cmd *exec.Cmd) {
	for unix.Waitid(unix.P_PID, cmd.Process.Pid, nil, unix.WEXITED|unix.WNOWAIT, nil) == unix.EINTR {
	}
}
