package sdk

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/openai/openai-go/v3"
	"github.com/openai/openai-go/v3/option"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// TestPrepaidStreams sends 200 parallel streaming requests against a balance that covers 50. While the admitted streams
// are open, the leader is killed and a top-up is sent three times. Another 200 requests then compete for what is left.
func TestPrepaidStreams(t *testing.T) {
	t.Parallel()
	const requests, reserve, cost, first, second = 200, 100, 70, 50 * 100, 10 * 100
	var arrived atomic.Int64
	hold := make(chan struct{})
	release := sync.OnceFunc(func() { close(hold) })
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		arrived.Add(1)
		w.Header().Set("Content-Type", "text/event-stream")
		fmt.Fprint(w, "data: {\"choices\":[{\"delta\":{\"content\":\"Hello\"}}]}\n\n")
		_ = http.NewResponseController(w).Flush()
		select {
		case <-hold:
			fmt.Fprintf(w, "data: {\"choices\":[],\"usage\":{\"total_tokens\":%d}}\n\ndata: [DONE]\n\n", cost)
		case <-r.Context().Done():
		}
	}))
	defer provider.Close()
	var wg sync.WaitGroup
	defer wg.Wait()
	defer release()

	c := nodetest.Start(t, 3, func(c *nodetest.Config) { c.QuotaWait = time.Minute })
	c.Raised()
	c.Deploy(fmt.Sprintf(`{"apis":{"chat":{"backend":%q,"auth":"apiKey","cost":{"reserve":{"default":%d},"charge":"/usage/total_tokens"}}}}`, provider.URL, reserve))
	c.Deploy(`{"products":{"llm":{"apis":"chat","prepaid":true}}}`)
	adminOf := func(n *nodetest.Node) *api.Client { return &api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient} }
	retry := func(what string, call func() error) {
		poll.Until(t, what, func() error {
			err := call()
			if err != nil && api.StatusOf(err) != http.StatusServiceUnavailable {
				t.Fatalf("%s: %v", what, err)
			}
			return err
		})
	}
	var key struct{ Key string }
	retry("the consumer has a key", func() error {
		admin, path := adminOf(c.Nodes[0]), api.ConsumerPath("llm", "acme")
		if err := admin.Call(t.Context(), http.MethodPut, path, struct{}{}, nil); err != nil {
			return err
		}
		return admin.Call(t.Context(), http.MethodPost, path+"/keys", struct{}{}, &key)
	})
	check := func(b api.Balance) {
		if spent := b.Paid + b.Reserved + b.Lost; spent > b.Added || b.Added-spent != b.Balance || b.Unpaid != 0 {
			t.Fatalf("the books don't balance: %+v", b)
		}
	}
	topUp := func(n *nodetest.Node, id string, amount int64) (done api.ToppedUp) {
		retry("the top-up", func() (err error) {
			done, err = adminOf(n).TopUp(t.Context(), "llm", "acme", id, amount)
			return err
		})
		check(done.Balance)
		return done
	}
	books := func() (b api.Balance) {
		retry("the balance", func() (err error) {
			b, err = adminOf(c.Up()[0]).Balance(t.Context(), "llm", "acme")
			return err
		})
		check(b)
		return b
	}
	topUp(c.Nodes[0], "invoice-1", first)
	c.Nodes[0].Spread()

	var served, insufficient, failed atomic.Int64
	send := func(requests int, nodes ...*nodetest.Node) {
		for i := range requests {
			client := openai.NewClient(option.WithBaseURL("http://"+nodes[i%len(nodes)].ProxyAddr()+"/chat/v1"),
				option.WithAPIKey("unused"), option.WithHeader("X-Api-Key", key.Key), option.WithMaxRetries(0))
			wg.Go(func() {
				stream := client.Chat.Completions.NewStreaming(t.Context(), openai.ChatCompletionNewParams{Model: "m", Messages: []openai.ChatCompletionMessageParamUnion{openai.UserMessage("Hi")}})
				defer stream.Close()
				tokens := int64(0)
				for stream.Next() {
					tokens += stream.Current().Usage.TotalTokens
				}
				if rejected, ok := errors.AsType[*openai.Error](stream.Err()); ok && rejected.StatusCode == http.StatusPaymentRequired {
					insufficient.Add(1)
				} else if stream.Err() == nil && tokens == cost {
					served.Add(1)
				} else {
					failed.Add(1)
				}
			})
		}
	}
	send(requests, c.Nodes...)
	poll.Until(t, "all requests are decided", func() error {
		books()
		return poll.AtLeast(arrived.Load()+insufficient.Load()+failed.Load(), requests)
	})
	if b := books(); arrived.Load() != first/reserve || failed.Load() != 0 || b.Reserved != first {
		t.Fatalf("%d requests were admitted and %d failed, leaving %+v", arrived.Load(), failed.Load(), b)
	}

	leader := c.Leader()
	survivors := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *nodetest.Node) bool { return n == leader })
	leader.Kill()
	for i := range 3 {
		if done := topUp(survivors[i%2], "invoice-2", second); done.Added != first+second || i > 0 && !done.Repeated {
			t.Errorf("top-up %d: %+v", i+1, done)
		}
	}
	send(requests, survivors...)
	poll.Until(t, "the top-up is spent", func() error { return poll.Equal(books().Balance, 0) })
	release()
	wg.Wait()
	leader.Start()
	leader.WaitReady()

	var b api.Balance
	poll.Until(t, "no units are reserved", func() error {
		b = books()
		return poll.Equal(b.Reserved, 0)
	})
	// Each request that reached the provider has either paid its cost, or lost its reservation with the leader.
	interrupted := arrived.Load() - served.Load()
	if len(b.TopUps) != 2 || b.Paid != uint64(served.Load()*cost) || b.Lost != uint64(interrupted*reserve) {
		t.Errorf("%d requests were served and %d interrupted, but the books say %+v", served.Load(), interrupted, b)
	}
	t.Logf("%d served, %d interrupted, %d rejected with HTTP 402: %d - %d paid - %d lost = %d", served.Load(), interrupted, insufficient.Load(), b.Added, b.Paid, b.Lost, b.Balance)
}
