package process

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/prometheus/procfs"
)

// userHZ is the number of ticks per second in /proc CPU times. It is 100 on every architecture that Go
// supports, regardless of the kernel's own tick rate.
const userHZ = 100

// proc opens /proc, wherever it is mounted.
func proc(mount string) (procfs.FS, error) {
	fs, err := procfs.NewFS(mount)
	if err != nil {
		return fs, fmt.Errorf("%w (%w)", ErrNoProc, err)
	}
	return fs, nil
}

// groupCPU returns the CPU seconds used by the process group of each running process, keyed by PID. It omits
// processes that have exited.
func groupCPU(running map[int]*Process) (map[int]float64, error) {
	fs, err := proc(procfs.DefaultMountPoint)
	if err != nil {
		return nil, err
	}
	all, err := fs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("%w (%w)", ErrNoProc, err)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%w (it is empty)", ErrNoProc)
	}

	ticks := map[int]uint64{}
	leader := map[int]bool{}
	for _, candidate := range all {
		stat, err := candidate.Stat()
		switch {
		case err != nil && gone(err):
			continue
		case err != nil && running[candidate.PID] == nil:
			continue // not ours, and possibly hidden from us
		case err != nil:
			return nil, fmt.Errorf("the CPU time of process %d: %w", candidate.PID, err)
		case running[stat.PGRP] == nil:
			continue
		}

		// A child's time moves into CUTime when it is reaped.
		self := uint64(stat.UTime) + uint64(stat.STime)
		children := uint64(max(stat.CUTime, 0)) + uint64(max(stat.CSTime, 0))
		ticks[stat.PGRP] += self + children
		if candidate.PID == stat.PGRP {
			leader[stat.PGRP] = true
		}
	}

	used := map[int]float64{}
	for pid := range leader {
		used[pid] = float64(ticks[pid]) / userHZ
	}
	return used, nil
}

// gone reports whether err means that the process no longer exists.
func gone(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH)
}

// hasExited reports whether a process has exited, even if it has not been reaped.
func hasExited(pid int) bool {
	running, err := openProcess(pid)
	if err != nil {
		return gone(err)
	}

	stat, err := running.Stat()
	isZombieOrDead := stat.State == "Z" || stat.State == "X"
	return gone(err) || isZombieOrDead
}

func openProcess(pid int) (procfs.Proc, error) {
	fs, err := proc(procfs.DefaultMountPoint)
	if err != nil {
		return procfs.Proc{}, err
	}
	return fs.Proc(pid)
}

// peakMemory returns VmHWM. The figure from wait4(2) is no substitute, because it starts at the parent's value.
func peakMemory(pid int) (uint64, error) {
	running, err := openProcess(pid)
	if err != nil {
		return 0, err
	}

	status, err := running.NewStatus()
	if err != nil {
		return 0, err
	}
	if status.VmHWM == 0 {
		return 0, errors.New("the process has released its memory")
	}
	return status.VmHWM, nil
}

func diskWritten(pid int) (uint64, error) {
	running, err := openProcess(pid)
	if err != nil {
		return 0, err
	}
	io, err := running.IO()
	return io.WriteBytes, err
}

// endedDiskWritten returns the equivalent of write_bytes from getrusage(2), which counts in blocks.
func endedDiskWritten(state *os.ProcessState) (uint64, error) {
	usage, ok := state.SysUsage().(*syscall.Rusage)
	if !ok {
		return 0, errors.New("the system does not tell what a process wrote that has ended")
	}

	const blockBytes = 512
	return uint64(usage.Oublock) * blockBytes, nil
}
