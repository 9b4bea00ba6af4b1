package main

import (
	"context"
	"slices"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
)

const (
	// headStart is how long a node may take to say that it is ready before the next one
	// is asked, too.
	headStart = 200 * time.Millisecond
	// askTimeout bounds that question.
	askTimeout = time.Second
)

// inOrder are the URLs with a ready node first. A node that hangs, or that has left its
// cluster, answers calls late or knows no leader, while the others serve. If no node is
// ready, those that answer at all come first.
func (c *client) inOrder(ctx context.Context) []string {
	if len(c.urls) == 1 {
		return c.urls
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	type response struct {
		url         string
		ready, came bool
	}
	first := func(url string) []string {
		others := slices.DeleteFunc(slices.Clone(c.urls), func(other string) bool { return other == url })
		return append([]string{url}, others...)
	}
	best := c.urls
	responses := make(chan response, len(c.urls))
	waiting := c.urls
	for open := 0; open > 0 || len(waiting) > 0; {
		var next <-chan time.Time
		if len(waiting) > 0 {
			url := waiting[0]
			waiting = waiting[1:]
			open++
			go func() { // ends with ctx at the latest
				node := &api.Client{URL: url, HTTP: c.http}
				_, ready, err := node.Ready(ctx)
				responses <- response{url, ready, err == nil}
			}()
			next = time.After(headStart)
		}
		select {
		case a := <-responses:
			open--
			if a.ready {
				return first(a.url)
			}
			if a.came {
				best = first(a.url)
			}
		case <-next:
		}
	}
	return best
}
