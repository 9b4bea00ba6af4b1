// Command demo starts three nodes with two demo APIs, and verifies that together they admit exactly as many
// requests as each API's quota allows.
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
		fmt.Fprintln(os.Stderr, "demo: the program to show is missing: demo bin/tollgate")
		os.Exit(2)
	}
	if err := run(ctx, os.Args[1], os.Stdout); err != nil {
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
	p, err := process.Start(process.Command{Name: "tollgate dev", Path: program, Args: []string{"dev", "--demo", "--nodes", fmt.Sprint(nodes)}, Log: log})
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
			if urls[a] = regexp.MustCompile(`http://\S+`+a.path).FindAllString(string(text), -1); len(urls[a]) != nodes {
				return errors.Join(err, fmt.Errorf("it has printed %d URLs for %s, want %d", len(urls[a]), a.path, nodes))
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true}} // Go may retry a request on a reused connection
	for _, a := range apis {
		for i := range 2 * quota {
			url := urls[a][i%nodes]
			said, err := a.call(ctx, client, url, i+1)
			fmt.Fprintf(out, "%4d  %s  %s\n", i+1, url, said)
			if err != nil {
				return err
			}
		}
		fmt.Fprintf(out, "OK: %d nodes admitted exactly %d of %d requests.\n", nodes, quota, 2*quota)
	}
	return nil
}

// call sends the request with the given sequence number and describes the outcome. It returns an error if the
// outcome violates the quota.
func (a demoAPI) call(ctx context.Context, client *http.Client, url string, number int) (said string, err error) {
	rq, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", err
	}
	resp, err := client.Do(rq)
	if err != nil {
		return "no answer", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		return "half an answer", err
	}
	var backend struct {
		Request int `json:"request"` // requests that the backend has received
	}
	switch admitted := number <= quota; {
	case admitted && resp.StatusCode == http.StatusOK && json.Unmarshal(body, &backend) == nil && backend.Request == a.earlier+number:
		return "200 admitted", nil
	case !admitted && resp.StatusCode == a.rejection && errorCode(body) == quotaExceeded:
		return fmt.Sprintf("%d refused: the quota is used up", a.rejection), nil
	case admitted:
		return resp.Status, fmt.Errorf("request %d is within the quota and must reach the backend once; the answer is %s", number, body)
	}
	return resp.Status, fmt.Errorf("request %d is beyond the quota of %d and must be refused with %d; the answer is %s", number, quota, quotaExceeded, body)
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
