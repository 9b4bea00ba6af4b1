// Package peers measures other gateways beside Tollgate in the same run, where
// they are installed: bare proxying, and a quota shared by several instances.
package peers

import (
	"context"
	"debug/buildinfo"
	"embed"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/template"
	"time"

	"github.com/tollgate/tollgate/node/nodetest/process"
)

// Peer is a system that is measured beside us, in one of the things it does.
type Peer struct {
	// Name is the System of its results.
	Name string
	// Duty is what it does here.
	Duty Duty
	// Programs are what it consists of. The first is it, and gives the version.
	Programs []Program
	// Notes are what a reader of its figures must know.
	Notes []string
	// start starts all of its processes, through l, and fills in l.running.
	start func(l *launch) error
}

// Duty is what a peer is there for.
type Duty uint8

// What peers are there for.
const (
	// Proxy passes every request on to the backend.
	Proxy Duty = iota
	// HTTPQuota answers requests by whether a quota shared by its instances
	// has room: 200 or 429. Which quota is said by the path.
	HTTPQuota
	// RatelimitQuota decides by such a quota too, as Envoy's rate limit
	// service, over gRPC.
	RatelimitQuota
)

// Instances of a peer that share a quota, as the nodes of our cluster do.
const quotaInstances = 3

// farLimit is the units an hour of a quota whose end no load reaches, as large
// as the peers that have one can count to.
const farLimit = 2_000_000_000

// Peers is everything that can be measured beside us, in the order of the run.
var Peers = []Peer{
	{
		Name: "nginx", Duty: Proxy, Programs: []Program{nginx}, start: startNginx,
		Notes: []string{"no shared quota: limit_req counts in one instance"},
	},
	{Name: "haproxy", Duty: Proxy, Programs: []Program{haproxy}, start: startHAProxy},
	{
		Name: "caddy", Duty: Proxy, Programs: []Program{caddy}, start: startCaddy,
		Notes: []string{"no quota in the standard modules"},
	},
	{
		Name: "ratelimit+redis", Duty: RatelimitQuota, Programs: []Program{ratelimit, redisServer}, start: startRatelimit,
		Notes: []string{
			"answers gRPC, not HTTP; the gRPC load takes more of the shared cores than the HTTP load",
			"one Redis without a replica: a crash loses the counts since the last snapshot",
		},
	},
	{
		Name: "haproxy", Duty: HTTPQuota, Programs: []Program{haproxy}, start: startHAProxyQuota,
		Notes: []string{"a stick table that the instances send to each other: no exact quota by design"},
	},
}

// proxyConfig is what the configuration of a proxy is made of.
type proxyConfig struct {
	Listen, Origin string
	Dir            string
	Threads        int
	HTTP2          bool
	Cert           string
}

func startNginx(l *launch) error {
	return l.startProxy(nginx, "nginx.conf", func(config string) process.Command {
		// Its workers outlive a master that is killed, not one that is told to stop.
		return process.Command{Args: []string{"-p", l.Dir, "-e", "stderr", "-c", config}, Orphaned: syscall.SIGTERM}
	})
}

func startHAProxy(l *launch) error {
	return l.startProxy(haproxy, "haproxy.cfg", func(config string) process.Command {
		return process.Command{Args: []string{"-db", "-f", config}}
	})
}

func startCaddy(l *launch) error {
	return l.startProxy(caddy, "Caddyfile", func(config string) process.Command {
		return process.Command{
			Args: []string{"run", "--config", config, "--adapter", "caddyfile"},
			Env:  []string{"HOME=" + l.Dir, "XDG_DATA_HOME=" + l.Dir, "XDG_CONFIG_HOME=" + l.Dir},
		}
	})
}

// startProxy starts one instance of a proxy by a configuration of that name.
func (l *launch) startProxy(program Program, name string, command func(config string) process.Command) error {
	listen, err := process.FreeAddress()
	if err != nil {
		return err
	}
	config, err := l.config(name, name+".tmpl", proxyConfig{Listen: listen, Origin: l.Origin, Dir: l.Dir, Threads: threads, HTTP2: l.HTTP2, Cert: l.Cert})
	if err != nil {
		return err
	}
	p, err := l.run(program, program.Name, command(config))
	if err != nil {
		return err
	}
	l.running.Addresses = []string{listen}
	if l.HTTP2 || l.Cert != "" {
		return p.AwaitListening(l.ctx, startTimeout, listen)
	}
	return p.AwaitOK(l.ctx, startTimeout, "http://"+listen+proxyPath)
}

// The paths that the quotas of HAProxy's instances are on.
const (
	endPath = "/end"
	farPath = "/far"
)

// gate is an instance of HAProxy as the others know it.
type gate struct{ Name, Address string }

// quotaConfig is what the configuration of one is made of.
type quotaConfig struct {
	Listen, Control    string
	Gates              []gate
	Threads            int
	EndPath, FarPath   string
	EndLimit, FarLimit uint64
}

// startHAProxyQuota starts instances that share a stick table, and waits until
// all are connected to each other: until then each would count for itself.
func startHAProxyQuota(l *launch) error {
	free, err := addresses(3 * l.Instances)
	if err != nil {
		return err
	}
	listen, control, peers := free[:l.Instances], free[l.Instances:2*l.Instances], free[2*l.Instances:]
	gates := make([]gate, l.Instances)
	for i := range gates {
		gates[i] = gate{Name: fmt.Sprintf("gate%d", i+1), Address: peers[i]}
	}
	for i := range gates {
		config, err := l.config(gates[i].Name+".cfg", "haproxy-quota.cfg.tmpl", quotaConfig{
			Listen: listen[i], Control: control[i], Gates: gates, Threads: threads,
			EndPath: endPath, FarPath: farPath, EndLimit: l.Limit, FarLimit: farLimit,
		})
		if err != nil {
			return err
		}
		if _, err := l.run(haproxy, gates[i].Name, process.Command{Args: []string{"-db", "-L", gates[i].Name, "-f", config}}); err != nil {
			return err
		}
	}
	for i, p := range l.running.processes {
		if err := p.AwaitListening(l.ctx, startTimeout, listen[i]); err != nil {
			return err
		}
		err := p.Await(l.ctx, startTimeout, gates[i].Name+" is connected to its peers", func(ctx context.Context) error {
			return connected(ctx, control[i], l.Instances-1)
		})
		if err != nil {
			return err
		}
	}
	l.running.Addresses = listen
	return nil
}

// connected asks an instance whether it has a session with each of its others.
func connected(ctx context.Context, control string, others int) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", control)
	if err != nil {
		return err
	}
	defer conn.Close()
	if deadline, ok := ctx.Deadline(); ok {
		_ = conn.SetDeadline(deadline) // reading tells
	}
	if _, err := io.WriteString(conn, "show peers\n"); err != nil {
		return err
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		return err
	}
	if n := strings.Count(string(response), "last_status=ESTA"); n < others {
		return fmt.Errorf("it has %d sessions of %d: %w", n, others, errors.New(strings.TrimSpace(string(response))))
	}
	return nil
}

const (
	// startTimeout is what one process of a peer gets to be ready.
	startTimeout = time.Minute
	// stopTimeout is what all of them get to stop in good order.
	stopTimeout = time.Minute
	// threads is how many cores a proxy uses: what the benchmark is for has two.
	threads = 2
)

//go:embed config
var configs embed.FS

var templates = template.Must(template.New("").Option("missingkey=error").ParseFS(configs, "config/*.tmpl"))

// Running is a peer whose instances are ready for calls.
type Running struct {
	// Addresses are the host:port of each instance that takes calls.
	Addresses []string
	// Version is the peer's, and of what it needs.
	Version   string
	processes []*process.Process
}

// CPU is the CPU seconds that all processes of the peer have used so far, with
// what they need, such as Redis. See process.CPU.
func (r *Running) CPU() (float64, error) { return process.CPU(r.processes...) }

// Stop stops the processes, the last one started first, and returns once they
// have ended. An error tells of those that had ended before, or did not stop in
// good order.
func (r *Running) Stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
	defer cancel()
	var errs []error
	for _, p := range slices.Backward(r.processes) {
		errs = append(errs, p.Stop(ctx))
	}
	r.processes = nil
	return errors.Join(errs...)
}

// dead tells of processes that ended by themselves.
func (r *Running) dead() error {
	var errs []error
	for _, p := range r.processes {
		errs = append(errs, p.Err())
	}
	return errors.Join(errs...)
}

// Site is where a peer is started.
type Site struct {
	// Directories are where its programs are looked for, see Folders.
	Directories []string
	// Dir is a folder for its files, made if it is not there.
	Dir string
	// Origin is the host:port of the backend that a proxy passes calls
	// on to.
	Origin string
	// HTTP2 has a proxy speak HTTP/2 with its clients, and nothing else.
	HTTP2 bool
	// Cert is a PEM file with a certificate and its key, for TLS; empty: there is none.
	Cert string
	// Instances is how many share a quota, 1 or more. A proxy is one.
	Instances int
	// Limit is the units an hour of the quota that a load goes past, 1 or more.
	// The other one has no end that a load could reach.
	Limit uint64
}

// launch is what a peer's start works with.
type launch struct {
	ctx context.Context
	Site
	paths   map[string]string // of its programs, by name
	running *Running
}

// MissingError says that a program that a peer consists of is not installed.
type MissingError struct{ err error }

func (e *MissingError) Error() string { return e.err.Error() }

// Unwrap is the reason.
func (e *MissingError) Unwrap() error { return e.err }

// Start starts the peer and waits until it is ready. Where a program of it is
// not there, the error is a *MissingError. After any error nothing of it runs.
func (p *Peer) Start(ctx context.Context, site Site) (*Running, error) {
	l := &launch{ctx: ctx, Site: site, paths: map[string]string{}, running: &Running{}}
	var versions []string
	for i, program := range p.Programs {
		path, err := program.find(site.Directories)
		if err != nil {
			return nil, &MissingError{err}
		}
		l.paths[program.Name] = path
		version, err := program.version(ctx, path)
		if err != nil {
			return nil, err
		}
		if i > 0 {
			version = program.Name + " " + version
		}
		versions = append(versions, version)
	}
	l.running.Version = strings.Join(versions, ", ")
	if err := os.MkdirAll(site.Dir, 0o755); err != nil {
		return nil, err
	}
	if err := p.start(l); err != nil {
		// Its end is of no interest beside why it did not begin.
		_ = l.running.Stop()
		return nil, err
	}
	return l.running, nil
}

// config writes a file from the template of that name, with the data, and
// returns its path.
func (l *launch) config(file, name string, data any) (string, error) {
	path := filepath.Join(l.Dir, file)
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return "", err
	}
	f, err := os.Create(path)
	if err != nil {
		return "", err
	}
	err = templates.ExecuteTemplate(f, name, data)
	if err := errors.Join(err, f.Close()); err != nil {
		return "", fmt.Errorf("%s: %w", path, err)
	}
	return path, nil
}

// run starts a process of the peer, in its folder; name is also its log's.
func (l *launch) run(program Program, name string, c process.Command) (*process.Process, error) {
	c.Name, c.Path, c.Dir = name, l.paths[program.Name], l.Dir
	c.Log = filepath.Join(l.Dir, name+".log")
	p, err := process.Start(c)
	if err != nil {
		return nil, err
	}
	l.running.processes = append(l.running.processes, p)
	return p, nil
}

// addresses are n free ones.
func addresses(n int) ([]string, error) {
	list := make([]string, n)
	for i := range list {
		var err error
		if list[i], err = process.FreeAddress(); err != nil {
			return nil, err
		}
	}
	return list, nil
}

// DirectoryVariable is the environment variable that names the folder where peers
// are looked for first. Without it that is bin/peers, where make bench-peers
// puts those that it builds: below the working directory, and beside the folder
// of the running program's own file.
const DirectoryVariable = "TOLLGATE_BENCH_PEERS"

// versionTimeout bounds the time that a program may take to tell its version.
const versionTimeout = 10 * time.Second

// Program is an executable file that a peer needs.
type Program struct {
	// Name is the file's.
	Name string
	// version tells the version of the program at path.
	version func(ctx context.Context, path string) (string, error)
}

// The programs that peers consist of.
var (
	nginx       = Program{"nginx", printed("-v")}
	haproxy     = Program{"haproxy", printed("-v")}
	caddy       = Program{"caddy", built("github.com/caddyserver/caddy/v2")}
	redisServer = Program{"redis-server", printed("--version")}
	ratelimit   = Program{"ratelimit", built("github.com/envoyproxy/ratelimit")}
)

// Directories are where programs are looked for, in this order: what make
// bench-peers has built, the PATH, and where systems keep servers, which is not
// on everybody's PATH.
func Directories() []string {
	var directories []string
	if own := os.Getenv(DirectoryVariable); own != "" {
		directories = append(directories, own)
	} else {
		directories = append(directories, filepath.Join("bin", "peers"))
		if self, err := os.Executable(); err == nil {
			directories = append(directories, filepath.Join(filepath.Dir(self), "peers"))
		}
	}
	directories = append(directories, filepath.SplitList(os.Getenv("PATH"))...)
	return append(directories, "/usr/local/sbin", "/usr/sbin", "/sbin")
}

// find is the program's file in the first of the folders that has it. The error
// is for people who miss it.
func (p Program) find(directories []string) (path string, err error) {
	for _, directory := range directories {
		if directory == "" { // in a PATH: the working directory, where nobody keeps a peer
			continue
		}
		path, err := filepath.Abs(filepath.Join(directory, p.Name))
		if err != nil {
			continue
		}
		if path, err := exec.LookPath(path); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is not installed: it is not in %s, nor on the PATH; make bench-peers installs what can be had", p.Name, directories[0])
}

// number is a version, wherever it stands in a line.
var number = regexp.MustCompile(`[0-9]+(\.[0-9]+)+[-+~.0-9A-Za-z]*`)

// printed is a version that a program prints when it is run with a flag.
func printed(flag string) func(context.Context, string) (string, error) {
	return func(ctx context.Context, path string) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, versionTimeout)
		defer cancel()
		out, err := exec.CommandContext(ctx, path, flag).CombinedOutput()
		if err != nil {
			return "", fmt.Errorf("%s %s: %w", path, flag, err)
		}
		line, _, _ := strings.Cut(string(out), "\n")
		if version := number.FindString(line); version != "" {
			return version, nil
		}
		return "", fmt.Errorf("%s %s tells no version: %q", path, flag, line)
	}
}

// built is the version of the module that a Go program was built from.
func built(module string) func(context.Context, string) (string, error) {
	return func(_ context.Context, path string) (string, error) {
		info, err := buildinfo.ReadFile(path)
		if err != nil {
			return "", fmt.Errorf("the version of %s: %w", path, err)
		}
		if info.Main.Path == module {
			return info.Main.Version, nil
		}
		return "", fmt.Errorf("%s was not built from %s, but from %s", path, module, info.Main.Path)
	}
}
