package main

import (
	"net"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/bench"
	"github.com/tollgate/tollgate/bench/rig"
	"github.com/tollgate/tollgate/cmd/cli"
)

// Defaults for `tollgate-bench load`.
const (
	defaultLoadDuration = 10 * time.Second
	defaultLoadTimeout  = 10 * time.Second
)

// loadFlags are the flags of `tollgate-bench load`.
type loadFlags struct {
	cfg            bench.Standalone
	headers        []string
	body, bodyFile string
	bodySize       int
	hmac, jwt      bool
	secret         cli.SecretKeyFlags
	json           bool
}

func (a *app) loadCommand() *cobra.Command {
	var f loadFlags
	cmd := &cobra.Command{
		Use:   "load URL [URL...]",
		Short: "Load-test a running gateway",
		Long: "Load-test a running gateway over plain HTTP. Give one URL per node. With --rate, requests are sent on a fixed\n" +
			"schedule and latency is measured from the scheduled time, which avoids coordinated omission. Without it, each\n" +
			"connection sends its next request as soon as it gets a response.\n\n" +
			"With --limit and --window, the command also checks the responses against one quota, which must start unused.\n" +
			"It reports requests that were admitted over the limit or after a rejection.",
		Example: "  tollgate-bench load --rate 2000 http://127.0.0.1:8001/shop/items/1 http://127.0.0.1:8002/shop/items/1\n" +
			"  tollgate-bench load --hmac --secret-key-file key --limit 1000 --window 1h http://127.0.0.1:8001/shop/items/1",
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := a.configureLoad(&f, args); err != nil {
				return err
			}

			v := readVersion()
			f.cfg.Commit = rig.Revision(v.Version, v.Commit)
			f.cfg.Command = commandLine(cmd)
			f.cfg.Progress = a.Stderr
			f.cfg.Terminal = cli.IsTerminal(a.Stderr)
			run, err := f.cfg.Run(cmd.Context())
			if err != nil {
				return interrupted(cmd.Context(), err)
			}

			if err := a.printRun(run, f.json); err != nil {
				return err
			}
			return failure(run)
		},
	}

	flags := cmd.Flags()
	flags.Float64Var(&f.cfg.Rate, "rate", 0, "requests per second for an open loop; 0 runs a closed loop")
	flags.IntVar(&f.cfg.Connections, "connections", bench.DefaultConnections,
		"number of connections, each with at most one request in flight")
	flags.DurationVar(&f.cfg.Duration, "duration", defaultLoadDuration, "how long to measure")
	flags.DurationVar(&f.cfg.Warmup, "warmup", bench.DefaultWarmup, "how long to send load before measuring")
	flags.DurationVar(&f.cfg.Timeout, "timeout", defaultLoadTimeout, "how long to wait for a response")
	flags.StringVar(&f.cfg.Method, "method", "GET", "HTTP method")
	flags.StringArrayVarP(&f.headers, "header", "H", nil, "extra request header, as `'NAME: VALUE'`; can be repeated")
	flags.StringVar(&f.body, "body", "", "`TEXT` to send as the body")
	flags.StringVar(&f.bodyFile, "body-file", "", "`FILE` to send as the body")
	flags.IntVar(&f.bodySize, "body-size", 0, "send a body of this many `BYTES`")
	flags.BoolVar(&f.hmac, "hmac", false, "sign requests with the API's HMAC secret key")
	flags.BoolVar(&f.jwt, "jwt", false, "send a JWT signed with the API's secret key")
	f.secret.Add(cmd)
	flags.StringVar(&f.cfg.Issuer, "issuer", "", "the token's iss claim, if the API requires an issuer")
	flags.Uint64Var(&f.cfg.Limit, "limit", 0, "check the responses against a quota of this many `REQUESTS`")
	flags.DurationVar(&f.cfg.Window, "window", 0, "length of the quota's window")
	flags.BoolVar(&f.json, "json", false, "print JSON")
	return cmd
}

// configureLoad fills in f.cfg from the flags and arguments, and validates it before any request is sent.
func (a *app) configureLoad(f *loadFlags, args []string) (err error) {
	f.cfg.Nodes = nil
	for _, arg := range args {
		node, err := parseNode(f.cfg.Method, arg)
		if err != nil {
			return err
		}
		f.cfg.Nodes = append(f.cfg.Nodes, node)
	}

	f.cfg.Header, err = readHeaders(f.headers)
	if err != nil {
		return err
	}
	f.cfg.Body, err = f.readBody()
	if err != nil {
		return err
	}

	switch {
	case f.hmac && f.jwt:
		return cli.Usagef("--hmac and --jwt: use only one of them")
	case f.hmac:
		f.cfg.Auth = bench.HMAC
	case f.jwt:
		f.cfg.Auth = bench.JWT
	case f.secret.Key != "" || f.secret.File != "":
		return cli.Usagef("a secret key requires --hmac or --jwt")
	}
	if f.cfg.Auth != bench.Plain {
		f.cfg.Secret, err = a.SecretKey(&f.secret)
		if err != nil {
			return err
		}
	}

	if err := f.cfg.Validate(); err != nil {
		return &cli.UsageError{Err: err}
	}
	return nil
}

// parseNode parses one URL.
func parseNode(method, address string) (bench.StandaloneNode, error) {
	target, whole, err := cli.SplitAddress(address)
	if err != nil {
		return bench.StandaloneNode{}, err
	}
	u, err := url.Parse(address)
	if err != nil || !whole || u.Scheme != "http" {
		return bench.StandaloneNode{}, cli.Usagef("%q must be an http URL with a host, "+
			"such as http://127.0.0.1:8001/shop/items", address)
	}
	if err := cli.CheckCall(method, target); err != nil {
		return bench.StandaloneNode{}, err
	}

	port := u.Port()
	if port == "" {
		port = "80"
	}
	return bench.StandaloneNode{Address: net.JoinHostPort(u.Hostname(), port), URI: target}, nil
}

// readHeaders parses headers of the form NAME: VALUE.
func readHeaders(list []string) (fields [][2]string, err error) {
	for _, text := range list {
		name, value, ok := strings.Cut(text, ":")
		if !ok || name == "" || strings.ContainsAny(text, "\r\n") || strings.ContainsAny(name, " \t") {
			return nil, cli.Usagef("--header %q: must be 'NAME: VALUE', on one line", text)
		}
		fields = append(fields, [2]string{name, strings.TrimSpace(value)})
	}
	return fields, nil
}

// readBody returns the body given by --body, --body-file or --body-size.
func (f *loadFlags) readBody() ([]byte, error) {
	given := 0
	for _, isSet := range []bool{f.body != "", f.bodyFile != "", f.bodySize != 0} {
		if isSet {
			given++
		}
	}

	switch {
	case given > 1:
		return nil, cli.Usagef("--body, --body-file and --body-size: use only one of them")
	case f.bodySize < 0 || f.bodySize > bench.MaxBody:
		return nil, cli.Usagef("--body-size %d: must be 0 to %d", f.bodySize, bench.MaxBody)
	case f.bodySize > 0:
		return bench.Payload(f.bodySize), nil
	case f.bodyFile != "":
		body, err := os.ReadFile(f.bodyFile)
		if err != nil {
			return nil, cli.Usagef("--body-file: %w", err)
		}
		return body, nil
	}
	return []byte(f.body), nil
}
