//go:build linux

package chaos

import (
	"bufio"
	"flag"
	"io"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/tollgate/tollgate/node/nodetest/program"
	"github.com/tollgate/tollgate/store/testutil/needs"
)

var insideFlag = flag.Bool("chaos.inside", false, "for the test itself: this process is in namespaces of its own")

// TestNamespaces checks the guarantees under real packet loss. Each node runs in a separate network namespace,
// and a router between them drops the packets of partitioned nodes. It requires root.
func TestNamespaces(t *testing.T) {
	if *insideFlag {
		r := newRun("TestNamespaces", *seedFlag)
		net, err := newSubnet(r.nodes)
		if err != nil {
			t.Fatal(err)
		}
		r.do(t, net, program.Path(t))
		return
	}
	if testing.Short() {
		t.Skip("long: make check runs it")
	}
	if why := noNamespaces(); why != "" {
		needs.Missing(t, "there are no network namespaces here: %s", why)
	}
	eachRun("TestNamespaces", *durationFlag/3, func(r run) {
		if err := runInside(t, append(r.flags(), "-chaos.inside")); err != nil {
			t.Errorf("seed %d, in namespaces: %v", r.seed, err)
		}
	})
}

// inNamespaces runs a command in new network and mount namespaces, which disappear when it exits.
func inNamespaces(cmd *exec.Cmd) *exec.Cmd {
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Unshareflags: syscall.CLONE_NEWNET | syscall.CLONE_NEWNS,
		Setpgid:      true, Pdeathsig: syscall.SIGKILL,
	}
	return cmd
}

// noNamespaces returns the reason namespaces are unavailable, or "".
func noNamespaces() string {
	if os.Geteuid() != 0 {
		return "not root"
	}
	if _, err := exec.LookPath("ip"); err != nil {
		return err.Error()
	}
	const try = "mount -t tmpfs none /run && ip netns add a && ip netns exec a ip link set lo up" +
		" && ip link add v type veth peer name eth0 netns a && echo 1 > /proc/sys/net/ipv4/ip_forward" +
		" && ip rule add from 10.77.1.2 to 10.77.2.2 blackhole"
	if out, err := inNamespaces(exec.Command("sh", "-c", try)).CombinedOutput(); err != nil {
		return err.Error() + ": " + string(out)
	}
	return ""
}

// runInside reruns this test binary in new namespaces and streams its output.
func runInside(t *testing.T, flags []string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	read, write := io.Pipe()
	cmd := inNamespaces(exec.Command(self, flags...))
	cmd.Env = append(os.Environ(), program.Env+"="+program.Path(t))
	cmd.Stdout, cmd.Stderr = write, write
	if err := cmd.Start(); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() {
		ended <- cmd.Wait()
		write.Close()
	}()
	for lines := bufio.NewScanner(read); lines.Scan(); {
		t.Log(lines.Text())
	}
	return <-ended
}
