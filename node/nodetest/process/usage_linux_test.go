package process

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestOrphaned checks that the kernel kills the children of a killed parent.
func TestOrphaned(t *testing.T) {
	address := freeAddress(t)
	p := child(t, "starter", true, "serves", address)
	if err := p.AwaitListening(t.Context(), timeout, address); err != nil {
		t.Fatal(err)
	}
	// This kills only the parent, since its child is in a separate process group.
	if err := syscall.Kill(p.PID(), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	poll.Until(t, "the orphan was gone", refused(address))
}

func TestCPU(t *testing.T) {
	busy, idle := child(t, "busy", true), child(t, "sleep", true)
	before := cpu(t, busy)
	poll.Until(t, "a busy child has used 100 ms more", func() error { return poll.Above(cpu(t, busy), before+0.1) })
	both, last := cpu(t, busy, idle), cpu(t, busy)
	if both < before+0.1 {
		t.Errorf("a busy child and an idle one have used %v s, the busy one alone %v s", both, last)
	}
	busy.Kill()
	if ended := cpu(t, busy); ended < last-0.01 { // earlier readings have a resolution of 10 ms
		t.Errorf("a child had used %v s, and once it has ended %v s", last, ended)
	}
	if ended := cpu(t, busy, idle); ended < last-0.01 {
		t.Errorf("a child that has ended counts for %v s beside one that runs, it had used %v s", ended, last)
	}
}

// TestCPUOfGroup checks that CPU includes grandchildren, such as nginx workers.
func TestCPUOfGroup(t *testing.T) {
	p := child(t, "parent", true, "busy")
	before := cpu(t, p)
	poll.Until(t, "a child's busy child has used 100 ms", func() error { return poll.Above(cpu(t, p), before+0.1) })
}

func TestFigures(t *testing.T) {
	const most = 64 << 20
	p := child(t, "hungry", true, filepath.Join(t.TempDir(), "file"))
	peak, err := p.PeakMemory()
	if err != nil || peak < most || peak > 40*most {
		t.Errorf("a child with 64 MiB has had %d bytes: %v", peak, err)
	}
	said := output(t, p)
	_, number, _ := strings.Cut(said, "written ")
	number, _, _ = strings.Cut(number, "\n")
	want, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		t.Fatalf("the child said %q: %v", said, err)
	}
	// Its later output also counts as written.
	got, err := p.DiskWritten()
	if err != nil || got < want || got > want+1<<20 {
		t.Errorf("a child that wrote %d bytes is said to have written %d: %v", want, got, err)
	}
	p.Kill()
	if got, err := p.DiskWritten(); err != nil || got < want || got > want+1<<20 {
		t.Errorf("once it has ended, a child that wrote %d bytes is said to have written %d: %v", want, got, err)
	}
	if peak, err := p.PeakMemory(); err == nil {
		t.Errorf("once it has ended, a child is said to have had %d bytes", peak)
	}
}

func TestNoProc(t *testing.T) {
	if _, err := proc(filepath.Join(t.TempDir(), "none")); !errors.Is(err, ErrNoProc) {
		t.Errorf("no /proc: %v", err)
	}
	if _, err := os.Stat("/proc/self/stat"); err != nil {
		t.Errorf("there is a /proc: %v", err)
	}
}

func cpu(t *testing.T, processes ...*Process) float64 {
	t.Helper()
	seconds, err := CPU(processes...)
	if err != nil {
		t.Fatal(err)
	}
	return seconds
}

// TestSignal checks that a paused process makes no progress until it is resumed.
func TestSignal(t *testing.T) {
	p := child(t, "busy", true)
	p.Signal(syscall.SIGSTOP)
	poll.Until(t, "the child is paused", func() error { return poll.Equal(state(t, p), "T") })
	p.Signal(syscall.SIGCONT)
	poll.Until(t, "the child goes on", func() error { return poll.That(state(t, p) != "T") })
	p.Kill()
	p.Signal(syscall.SIGCONT) // no effect after exit
}

// state returns a process's state letter from /proc.
func state(t *testing.T, p *Process) string {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID()))
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return rest[:1]
}
