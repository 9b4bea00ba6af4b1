package process

import (
	"errors"
	"fmt"
)

// ErrNoProc means that this system does not report resource usage.
var ErrNoProc = errors.New("what a process uses is read from /proc, which is Linux's: there is none here")

// CPU returns the total user and system CPU time of the processes in seconds, with a resolution of 10 ms per
// process. The total includes their process groups and the children they have reaped. Once a process has
// exited, only the children that it reaped are still included, so the total can decrease if it leaves others
// behind.
func CPU(processes ...*Process) (float64, error) {
	total := 0.0
	running := map[int]*Process{}
	for _, p := range processes {
		select {
		case <-p.done:
			total += p.endedCPU()
		default:
			running[p.PID()] = p
		}
	}
	if len(running) == 0 {
		return total, nil
	}

	used, err := groupCPU(running)
	if err != nil {
		return 0, err
	}

	for pid, p := range running {
		if seconds, ok := used[pid]; ok {
			total += seconds
			continue
		}
		<-p.done // it exited in the meantime
		total += p.endedCPU()
	}
	return total, nil
}

// CPU returns the process's CPU time in seconds. See the CPU function.
func (p *Process) CPU() (float64, error) { return CPU(p) }

// endedCPU returns the CPU time of a process that has exited.
func (p *Process) endedCPU() float64 {
	state := p.cmd.ProcessState
	return (state.UserTime() + state.SystemTime()).Seconds()
}

// PeakMemory returns the process's peak resident memory in bytes, excluding its children. It fails once the
// process has exited.
func (p *Process) PeakMemory() (uint64, error) {
	n, err := peakMemory(p.PID())
	if err == nil && p.Err() == nil {
		return n, nil
	}
	return 0, p.unavailableError("peak memory", err)
}

// DiskWritten returns the bytes that the process has written to storage, including dirty pages that are not
// flushed yet. It excludes child processes and in-memory file systems. After the process exits, it returns the
// final total.
func (p *Process) DiskWritten() (uint64, error) {
	n, err := diskWritten(p.PID())
	select {
	case <-p.done:
		return endedDiskWritten(p.cmd.ProcessState)
	default:
	}

	if err == nil {
		return n, nil
	}
	if hasExited(p.PID()) {
		<-p.done
		return endedDiskWritten(p.cmd.ProcessState)
	}
	return 0, p.unavailableError("bytes written", err)
}

// unavailableError returns the error for a measurement that is unavailable.
func (p *Process) unavailableError(measurement string, err error) error {
	if ended := p.Err(); ended != nil {
		err = ended
	}
	return fmt.Errorf("%s: %s: %w", p.name, measurement, err)
}
