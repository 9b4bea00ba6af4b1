// Command demo shows that a cluster enforces its limits exactly. It first checks that three nodes together admit
// exactly as many requests as each demo API allows. It then kills the leader of a three-process cluster under
// load, and checks that the limit still holds. Finally, it does the same while 50 agents spend a budget of five
// dollars at a stand-in LLM provider. It exits with status 1 if any check fails.
//
//	demo bin/tollgate
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"syscall"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest/process"
)

const (
	nodes = 3
	// quota is each demo API's limit in requests per minute.
	quota = 10
	// quotaExceeded is the result code for a request over the quota.
	quotaExceeded = 20004
	timeout       = time.Minute
)

// demoAPI is one of the APIs that `tollgate dev` runs.
type demoAPI struct {
	path string
	// rejection is the HTTP status for a request over the quota.
	rejection int
	// earlier is the shared backend's request count when this API's turn begins.
	earlier int
}

// apis lists the native API and the TOAST one, in the order in which they are checked.
var apis = []demoAPI{{"/demo", http.StatusTooManyRequests, 0}, {"/petstore/pets", http.StatusForbidden, quota}}

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "usage: demo bin/tollgate")
		os.Exit(2)
	}
	err := run(ctx, os.Args[1], os.Stdout)
	if err == nil {
		err = runFailover(ctx, os.Args[1], os.Stdout)
	}
	if err == nil {
		err = runBudget(ctx, os.Args[1], os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "demo:", err)
		os.Exit(1)
	}
}

// run starts the demo on three nodes and sends each API twice as many requests as the quota allows, round-robin.
func run(ctx context.Context, program string, out io.Writer) (err error) {
	dir, err := os.MkdirTemp("", "tollgate-demo-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	log := filepath.Join(dir, "log")
	p, err := process.Start(process.Command{
		Name: "tollgate dev",
		Path: program,
		Args: []string{"dev", "--demo", "--nodes", fmt.Sprint(nodes)},
		Log:  log,
	})
	if err != nil {
		return err
	}
	defer func() {
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout)
		defer cancel()
		err = errors.Join(err, p.Stop(stop))
	}()

	urls := map[demoAPI][]string{}
	err = p.Await(ctx, timeout, "the demo APIs are live", func(context.Context) error {
		text, err := os.ReadFile(log)
		for _, a := range apis {
			urls[a] = regexp.MustCompile(`http://\S+`+a.path).FindAllString(string(text), -1)
			if len(urls[a]) != nodes {
				return errors.Join(err, fmt.Errorf("it has printed %d URLs for %s, want %d", len(urls[a]), a.path, nodes))
			}
		}
		return err
	})
	if err != nil {
		return err
	}

	// Go may retry a request on a reused connection.
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}}
	fmt.Fprintf(out, "Sending %d requests, round-robin across %d nodes, to each demo API (limit: %d per minute).\n",
		2*quota, nodes, quota)
	for _, a := range apis {
		for i := range 2 * quota {
			url := urls[a][i%nodes]
			if err := a.call(ctx, client, url, i+1); err != nil {
				return fmt.Errorf("%s: %w", url, err)
			}
		}
		fmt.Fprintf(out, "OK: %s admitted exactly %d, and rejected the rest with HTTP %d (error %d).\n",
			a.path, quota, a.rejection, quotaExceeded)
	}
	return nil
}

// call sends the request with the given sequence number. It returns an error if the outcome violates the quota.
func (a demoAPI) call(ctx context.Context, client *http.Client, url string, number int) error {
	rq, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(rq)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return err
	}

	var backend struct {
		Request int `json:"request"` // requests that the backend has received
	}
	reachedOnce := json.Unmarshal(body, &backend) == nil && backend.Request == a.earlier+number

	switch admitted := number <= quota; {
	case admitted && resp.StatusCode == http.StatusOK && reachedOnce:
		return nil
	case !admitted && resp.StatusCode == a.rejection && errorCode(body) == quotaExceeded:
		return nil
	case admitted:
		return fmt.Errorf("request %d is within the quota and must reach the backend once, but got %s: %s",
			number, resp.Status, body)
	}
	return fmt.Errorf("request %d is beyond the quota of %d and must be rejected with error %d, but got %s: %s",
		number, quota, quotaExceeded, resp.Status, body)
}

// errorCode returns the code in an error response, which has either an RFC 9457 body or a TOAST one.
func errorCode(body []byte) int {
	var problem struct {
		Code int `json:"code"`
	}
	if json.Unmarshal(body, &problem) == nil && problem.Code != 0 {
		return problem.Code
	}
	return api.ResultCode(body)
}
