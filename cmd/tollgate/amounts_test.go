package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/config"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

func TestParseAmount(t *testing.T) {
	for text, want := range map[string]amount{
		"1_000": {1000, api.PlainUnit}, "-5": {-5, api.PlainUnit},
		"50usd": {50e6, config.Microdollars}, "0.5USD": {500_000, config.Microdollars}, "$0.000001": {1, config.Microdollars}, "-$1_000": {-1e9, config.Microdollars},
		"": {}, "0.5": {}, "usd": {}, "$5usd": {}, "--5usd": {}, "$-5": {}, "1e3usd": {}, "0.0000001usd": {}, "1,000usd": {}, "99999999999999usd": {},
	} {
		if got, err := parseAmount(text); got != want || (err != nil) != (want == amount{}) {
			t.Errorf("%q: got %v, %v", text, got, err)
		}
	}
}

const dollarsFile = `
apis:
  ai:
    auth: apiKey
    usagePath: /usage
    limits:
      - {max: $50, per: month, by: consumer, alertAt: 1%%}
      - {max: 100, per: day, by: consumer, counts: requests}
    llm:
      providers: {type: openai, url: %s/v1, limits: $500/month}
      prices: {m: {input: 1, output: 1000, maxOutput: 1000}}
  shop: {auth: apiKey, backend: "http://127.0.0.1:9", limits: 1000/month by consumer}
products:
  team: {apis: ai*, prepaid: true, lowBalance: $1}
  all: {apis: [ai, shop], limits: {max: 5, per: day, counts: requests}}
`

func TestDollars(t *testing.T) {
	t.Parallel()
	provider := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"choices":[{"message":{"content":"hi"}}],"usage":{"prompt_tokens":10,"completion_tokens":750}}`) // $0.75001
	}))
	defer provider.Close()
	c := nodetest.Start(t, 1)
	c.Raised()
	n := c.Nodes[0]
	try := func(args string) outcome {
		return command{args: words(args), env: []string{client.EnvAdminURL + "=" + n.AdminURL()}}.run(t.Context())
	}
	run := func(args string, status int, want string) string {
		t.Helper()
		got := try(args)
		if got.status != status || !regexp.MustCompile(want).MatchString(got.out+got.err) {
			t.Errorf("tollgate %s: got %+v, want %s", args, got, want)
		}
		return strings.TrimSpace(got.out)
	}
	send := func(method, path, key, want string) {
		t.Helper()
		var body io.Reader
		if method == http.MethodPost {
			body = strings.NewReader(`{"model":"m","messages":[{"role":"user","content":"hi"}]}`)
		}
		rq, _ := http.NewRequestWithContext(t.Context(), method, "http://"+n.ProxyAddr()+"/ai"+path, body)
		rq.Header.Set("Authorization", "Bearer "+key)
		rq.Header.Set("Content-Type", "application/json")
		res, err := http.DefaultClient.Do(rq)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		if got, _ := io.ReadAll(res.Body); res.StatusCode != http.StatusOK || !regexp.MustCompile(want).Match(got) {
			t.Errorf("%s: got %d %s, want %s", path, res.StatusCode, got, want)
		}
	}
	run("apply -f "+writeFile(t, "all.yaml", fmt.Sprintf(dollarsFile, provider.URL)), cli.Done, "team")
	for _, owner := range []string{"ai", "shop", "team", "all"} {
		run("consumers put "+owner+" kim", cli.Done, "saved")
	}

	// Key budgets.
	run("keys add ai kim --budget 5", cli.Failed, `--budget: must be in dollars, such as 5usd.*only \$0.000005`)
	run("keys add shop kim --budget 5usd", cli.Failed, "--budget: is in dollars, but")
	run("keys add all kim --budget 5usd", cli.Failed, "with and without llm")
	run("keys add ai kim --budget 0", cli.Usage, "write 50usd")
	key := run("keys add ai kim --budget 5usd", cli.Done, "^tg_")
	send(http.MethodPost, "/v1/chat/completions", key, "hi")
	run("keys put ai kim "+key[:prefixLength]+" --budget 7", cli.Failed, "must be in dollars")
	run("keys put ai kim "+key[:prefixLength]+" --budget $7.50", cli.Done, ` \$7.50 `)
	run("keys ai kim --json", cli.Done, `"units": ?7500000,[^}]*"unit": ?"microdollar"`)

	// Limits.
	run("quota ai --caller kim --top 5", cli.Done, `(?s)target:openai .*\$500 .* 1 .* 100 per calendar day.*\$0.75001 .* \$50 .*\$50 per calendar month`)
	run("quota adjust ai --window month --by consumer --caller kim --add 5", cli.Failed, "--add: must be in dollars")
	run("quota adjust ai --window day --by consumer --caller kim --add 5usd", cli.Failed, "--add: is in dollars")
	run("quota adjust ai --window month --target openai --add -0.5usd", cli.Done, `-\$0.50 for the current window`)
	run("quota adjust ai --window day --by consumer --caller kim --add 5", cli.Done, `\+5 for`)
	run("quota set ai --by consumer --caller kim 200/month", cli.Failed, "LIMIT: must be in dollars")
	run("quota set shop --by consumer --caller kim 200usd/month", cli.Failed, "LIMIT: is in dollars")
	run("quota set ai --by consumer --caller kim 200usd/month --burst 5", cli.Usage, "both be in dollars")
	run("quota set ai --by consumer --caller kim unlimited/month", cli.Done, "unlimited/month")
	run("quota set ai --by consumer --caller kim 200usd/month", cli.Done, `limit \$200/month`)
	run("usage ai --running --by consumer", cli.Done, `COST.*\nkim +\$0.75001 `)
	run("usage ai --running --window day", cli.Done, `UNITS.*\n1 `)
	run("usage ai --running --csv", cli.Done, `dollars,lostDollars\nai,750010,0,true,0.75001,0\n`)
	run("explain POST /ai/v1/chat/completions -H X-Api-Key:"+key, cli.Done, `(?s)\$200 per calendar month.*\$0.75001 used.*budget of \$7.50.*capped at \$499.50`)
	send(http.MethodGet, "/usage", key, `"budget":\{"max":7500000,"used":750010,"remaining":6749990,"dollars":\{"max":"\$7.50","used":"\$0.75001","remaining":"\$6.74999"\}\}.*"dollars":\{"max":"\$200"`)
	poll.Until(t, "an alert in dollars", func() error {
		var events []api.RecentEvent
		err := (&api.Client{URL: n.AdminURL(), HTTP: http.DefaultClient}).Call(t.Context(), http.MethodGet, "/v1/events/recent", nil, &events)
		return poll.That(err == nil && len(events) > 0 && strings.Contains(eventLine(&events[len(events)-1].Event), "1 % of $50 "), err, events)
	})

	// Balances.
	run("balance add team kim 20 --id a", cli.Failed, "AMOUNT: must be in dollars")
	run("balance add team kim 20usd --id a", cli.Done, `added \$20; the balance is \$20`)
	run("balance add team kim -0.5usd --id b", cli.Done, `removed \$0.50; the balance is \$19.50`)
	run("balance add team kim -20usd --id c", cli.Failed, `free balance of \$19.50`)
	run("consumers delete team kim", cli.Failed, `has \$19.50 free;`)
	run("balance team kim", cli.Done, `(?s)\$19.50 .*b +-\$0.50`)
	run("balance team --csv", cli.Done, `balanceDollars.*\nkim,19500000,.*,19.5,0,0\n`)
	run("audit", cli.Done, `balance.add .*\+\$20`)
	send(http.MethodGet, "/usage", run("keys add team kim", cli.Done, "^tg_"), `"balance":19500000,"balanceDollars":"\$19.50"`)

	// A later deploy must not mix the units, whichever way it arrives.
	later := writeFile(t, "later.yaml", `apis: {ai-tools: {auth: apiKey, backend: "http://127.0.0.1:9"}}`)
	const mixes = "of the product team would add the dollars of the llm API ai to the plain units of the API ai-tools"
	run("apply -f "+later, cli.Failed, mixes)
	run("import --deploy "+later, cli.Failed, mixes)
	run("import "+later, cli.Done, "cannot be deployed yet, because .*"+mixes)
	run("deploy ai-tools", cli.Failed, mixes)
	const wrongProduct = "products:\n  all:\n    apis: ai\n    limits: 5/day\n"
	run("apply -f "+writeFile(t, "product.yaml", wrongProduct), cli.Failed, "product.yaml:4.* counts: requests")
	const fresh = "apis: {new: {auth: apiKey, backend: 'http://127.0.0.1:9'}}\nproducts: {sold: {apis: new, limits: $5/day}}"
	run("import --deploy "+writeFile(t, "fresh.yaml", fresh), cli.Failed, "(?s)nothing was changed.*which has no llm")
	apis, _, _ := strings.Cut(fmt.Sprintf(dollarsFile, provider.URL), "products:")
	run("validate "+writeFile(t, "whole.yaml", apis+wrongProduct), cli.Failed, "whole.yaml:16.* counts: requests")
}
