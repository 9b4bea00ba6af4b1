package reference

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/node/nodetest"
	"github.com/tollgate/tollgate/store/testutil/poll"
)

// This file produces each outcome on a real cluster, and reads what it has cost from the admin API.

// payer is a way to sell an API. Each outcome is produced once per payer, because a prepaid request takes another path through
// the gateway, and because an allowance keeps the balance from paying.
type payer int

const (
	byInvoice payer = iota
	byBalance       // with a key budget as well
	byAllowance
	payers
)

const (
	consumer = "acme"
	// ample is an amount that no outcome uses up. It is $1 on an API with llm.
	ample = 1_000_000
)

// trial is one request, which has an API, a product and a consumer to itself.
type trial struct {
	outcome
	payer        payer
	id           string
	apiKey       string
	blockerKey   string
	hangUp       context.CancelFunc
	arrived      atomic.Int32 // how often the backend has received the request
	blocking     atomic.Bool  // the backend has received the other consumer's request
	responding   atomic.Bool  // the client has received a line of the response
	ended        atomic.Bool  // gotStatus and gotBody are set
	gotStatus    int
	gotBody      string
	measurements []string // the cells of the table that this trial fills
}

// measured caches the trials by table, because one run fills all tables.
var measured map[string][][payers]*trial

// costs generates the table of outcomes that args names.
func costs(t *testing.T, args []string) string {
	if measured == nil {
		measured = measureCosts(t)
	}
	if len(args) != 1 || measured[args[0]] == nil {
		t.Fatalf("there is no table of costs named %q", args)
	}
	var rows [][]string
	for _, trials := range measured[args[0]] {
		row := costRow(trials)
		last := len(rows) - 1
		switch {
		case last < 0 || rows[last][0] != row[0]:
			rows = append(rows, row)
		case !slices.Equal(rows[last][2:], row[2:]):
			t.Errorf("outcomes that share a row cost different amounts: %q and %q", rows[last], row)
		case rows[last][1] != row[1]:
			rows[last][1] += ", " + row[1]
		}
	}
	return table([]string{"Outcome", "Status", "Requests counted", "Units counted", "Billed", "Paid"}, rows)
}

// costRow formats one outcome. It shows the budget and the allowance only where they differ from the balance.
func costRow(trials [payers]*trial) []string {
	first := trials[byInvoice]
	status := "none"
	if first.status != 0 {
		status = strconv.Itoa(first.status)
	}
	balance, budget, allowance := trials[byBalance].measurements[0], trials[byBalance].measurements[1], trials[byAllowance].measurements[0]
	paid := balance
	if allowance != balance {
		paid += "; allowance: " + allowance
	}
	if budget != balance {
		paid += "; key budget: " + budget
	}
	return slices.Concat([]string{first.name, status}, first.measurements, []string{paid})
}

// measureCosts runs all trials. Those that end their node get separate clusters.
func measureCosts(t *testing.T) map[string][][payers]*trial {
	tables := map[string][][payers]*trial{}
	var ordinary, stopping, crashing []*trial
	for _, name := range slices.Sorted(maps.Keys(outcomes)) {
		for i, o := range outcomes[name] {
			var trials [payers]*trial
			for p := range payers {
				trials[p] = &trial{outcome: o, payer: p, id: fmt.Sprintf("%s-%d-%d", name, i, p)}
			}
			tables[name] = append(tables[name], trials)
			switch o.end {
			case nodeStops:
				stopping = append(stopping, trials[:]...)
			case nodeCrashes:
				crashing = append(crashing, trials[:]...)
			default:
				ordinary = append(ordinary, trials[:]...)
			}
		}
	}
	ok := t.Run("costs", func(t *testing.T) {
		t.Run("ordinary", func(t *testing.T) { t.Parallel(); runOrdinary(t, ordinary) })
		t.Run("nodes", func(t *testing.T) { t.Parallel(); runStop(t, stopping); runCrash(t, crashing) })
	})
	if !ok {
		t.FailNow()
	}
	return tables
}

func runOrdinary(t *testing.T, trials []*trial) {
	r := newRig(t, 1, trials)
	r.sendAll()
	r.measureSettled()
}

// runStop may take several attempts, because a stopping node has less than a second to report to the leader, which an overloaded
// machine can miss.
func runStop(t *testing.T, trials []*trial) {
	var err error
	for range 10 {
		r := newRig(t, 2, trials, withoutLeases, func(cfg *nodetest.Config) { cfg.DrainTimeout, cfg.DataPlane.H2C = time.Second, true })
		r.sendAll()
		err = r.gateway.Close(context.Background())
		r.gateway.Node = nil
		r.requests.Wait()
		err = errors.Join(err, r.each(r.measure))
		if err == nil {
			return
		}
	}
	t.Fatal(err)
}

func runCrash(t *testing.T, trials []*trial) {
	r := newRig(t, 2, trials, withoutLeases)
	r.sendAll()
	r.gateway.Kill()
	r.gateway.Start() // or the cluster would wait for the node to return
	r.gateway.WaitReady()
	r.measureSettled()
}

// withoutLeases keeps a node from taking leases that it could lose, because their size depends on timing.
func withoutLeases(cfg *nodetest.Config) { cfg.MinLease, cfg.NoBulkLeases = ample, true }

// rig is a cluster whose last node, the gateway, serves the trials. Its first node is the only voter, so with two nodes, the
// counts remain available when the gateway goes down.
type rig struct {
	t        *testing.T
	trials   []*trial
	gateway  *nodetest.Node
	leader   *api.Client
	log      accessLog
	requests sync.WaitGroup
}

func newRig(t *testing.T, nodes int, trials []*trial, opts ...nodetest.Option) *rig {
	r := &rig{t: t, trials: trials}
	mux := http.NewServeMux()
	backend := httptest.NewServer(mux)
	t.Cleanup(backend.Close)
	t.Cleanup(r.requests.Wait)
	c := nodetest.Start(t, nodes, append(opts, func(cfg *nodetest.Config) {
		cfg.Nonvoter, cfg.AccessLogTo = cfg.ID == "n2", &r.log
	})...)
	c.Raised()
	r.leader, r.gateway = &api.Client{URL: c.Nodes[0].AdminURL(), HTTP: &http.Client{}}, c.Nodes[nodes-1]

	var apply api.Apply
	for _, tr := range trials {
		*tr = trial{outcome: tr.outcome, payer: tr.payer, id: tr.id} // forget an earlier attempt
		mux.Handle("/"+tr.id+"/", tr)
		apply.Documents = append(apply.Documents,
			api.ApplyDocument{Content: []byte(tr.apiFile(backend.URL))}, api.ApplyDocument{Content: []byte(tr.productFile())})
	}
	if err := r.leader.Call(t.Context(), http.MethodPost, api.ApplyPath, apply, nil); err != nil {
		t.Fatal(err)
	}
	if err := r.each(r.signUp); err != nil {
		t.Fatal(err)
	}
	c.Nodes[0].Spread()
	return r
}

// each calls do for all trials, several at a time so that they share disk writes.
func (r *rig) each(do func(*trial) error) error {
	errs := make([]error, len(r.trials))
	turns := make(chan struct{}, 16)
	var wg sync.WaitGroup
	for i, tr := range r.trials {
		turns <- struct{}{}
		wg.Go(func() {
			defer func() { <-turns }()
			if err := do(tr); err != nil {
				errs[i] = fmt.Errorf("%s (%s): %w", tr.name, tr.id, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (tr *trial) product() string { return tr.id + "-product" }

func (tr *trial) isPrepaid() bool { return tr.payer != byInvoice || tr.says == "40200" }

func (tr *trial) apiFile(backendURL string) string {
	keys := tr.api
	if !strings.Contains(keys, "backend:") && !strings.Contains(keys, "llm:") {
		keys += ", backend: 'BACKEND'"
	}
	return fmt.Sprintf("apis: {%s: {auth: apiKey, %s}}", tr.id, strings.ReplaceAll(keys, "BACKEND", backendURL+"/"+tr.id))
}

// productFile uses durations for the windows, because a calendar window could end during the test.
func (tr *trial) productFile() string {
	amount := strconv.Itoa(ample)
	if strings.Contains(tr.api, "llm:") {
		amount = "$1"
	}
	var limits string
	switch tr.payer {
	case byInvoice:
		limits = fmt.Sprintf("limits: [{max: %s, per: 24h, by: consumer, %s}, {max: 1000, per: 48h, by: consumer, counts: requests, %[2]s}]", amount, tr.limit)
	case byAllowance:
		if tr.allowance > 0 {
			amount = strconv.Itoa(tr.allowance)
		}
		limits = fmt.Sprintf("limits: {max: %s, per: 24h, by: consumer, then: prepaid}", amount)
	}
	return fmt.Sprintf("products: {%s: {apis: %s, prepaid: %t, %s}}", tr.product(), tr.id, tr.isPrepaid(), limits)
}

// signUp creates a trial's consumers, keys and balance.
func (r *rig) signUp(tr *trial) (err error) {
	budget := 0
	if tr.payer == byBalance || tr.says == "40201" {
		budget = cmp.Or(tr.budget, ample)
	}
	tr.apiKey, err = r.newKey(tr.product(), budget)
	if err == nil && tr.isPrepaid() {
		_, err = r.leader.TopUp(r.t.Context(), tr.product(), consumer, "first", int64(cmp.Or(tr.balance, ample)))
	}
	if err == nil && tr.blocked {
		tr.blockerKey, err = r.newKey(tr.id, 0) // the product doesn't count the API's own consumers
	}
	return err
}

func (r *rig) newKey(of string, budget int) (string, error) {
	if _, err := r.leader.CreateConsumer(r.t.Context(), of, api.NewConsumer{ID: consumer}); err != nil {
		return "", err
	}
	added, err := r.leader.AddKey(r.t.Context(), of, consumer, api.KeyRequest{Budget: uint64(budget)})
	return added.Key, err
}

// ServeHTTP is the trial's backend.
func (tr *trial) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // the server notices a closed connection only after the body
	if tr.blocked && tr.blocking.CompareAndSwap(false, true) {
		hangs(w, r)
		return
	}
	tr.arrived.Add(1)
	if tr.at == atBackend && tr.end == clientLeaves { // it must leave before the backend responds
		tr.hangUp()
	}
	if tr.backend != nil {
		tr.backend(w, r)
	}
}

// send starts a request, and calls done with whatever has arrived when it ends.
func (r *rig) send(ctx context.Context, tr *trial, key string, done func(status int, body string)) {
	method := http.MethodPost
	if tr.path == retriedPath {
		method = http.MethodPut
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://"+r.gateway.ProxyAddr()+"/"+tr.id+cmp.Or(tr.path, "/"), strings.NewReader(cmp.Or(tr.body, "{}")))
	if err != nil {
		r.t.Fatal(err)
	}
	req.Header.Set("X-Api-Key", key)
	req.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{DisableKeepAlives: true}
	if tr.http2 {
		transport.Protocols = new(http.Protocols)
		transport.Protocols.SetUnencryptedHTTP2(true)
	}
	r.requests.Go(func() {
		resp, err := transport.RoundTrip(req)
		if err != nil {
			done(0, err.Error())
			return
		}
		defer resp.Body.Close()
		body := bufio.NewReader(resp.Body)
		first, _ := body.ReadString('\n') // many outcomes interrupt the response
		tr.responding.Store(true)
		rest, _ := io.ReadAll(body)
		done(resp.StatusCode, first+string(rest))
	})
}

// sendAll produces all outcomes at once. When it returns, only the requests that the node's end interrupts are still running.
func (r *rig) sendAll() {
	for _, tr := range r.trials {
		if tr.blocked {
			r.send(r.t.Context(), tr, tr.blockerKey, func(int, string) {})
			poll.Until(r.t, tr.id+" is blocked", func() error { return poll.That(tr.blocking.Load()) })
		}
	}
	held := 0
	for _, tr := range r.trials {
		var ctx context.Context
		ctx, tr.hangUp = context.WithCancel(r.t.Context())
		r.send(ctx, tr, cmp.Or(tr.key, tr.apiKey), func(status int, body string) {
			tr.gotStatus, tr.gotBody = status, body
			tr.ended.Store(true)
		})
		if tr.at == waitsForLimit {
			held++
		}
	}
	for _, tr := range r.trials {
		poll.Until(r.t, tr.id+" can be interrupted", func() error { return poll.That(r.isInPosition(tr, held)) })
	}
	for _, tr := range r.trials {
		if tr.end == clientLeaves {
			tr.hangUp()
		}
	}
	for _, tr := range r.trials {
		if tr.end != nodeStops && tr.end != nodeCrashes { // a request is settled before it is logged
			poll.Until(r.t, tr.id+" is logged", func() error { return poll.That(r.log.has(`"` + tr.id + `"`)) })
		}
	}
}

// isInPosition reports whether a request has come as far as its outcome requires. The node only shows how many requests wait for
// any limit, so held is the number of all that should.
func (r *rig) isInPosition(tr *trial, held int) bool {
	gateway := api.Client{URL: r.gateway.AdminURL(), HTTP: r.leader.HTTP}
	switch tr.at {
	case atBackend:
		return tr.arrived.Load() > 0
	case inResponse:
		return tr.responding.Load()
	case waitsForLimit:
		const name = "tollgate_quota_held_requests"
		metrics, err := gateway.Metrics(r.t.Context(), name)
		return err == nil && bytes.Contains(metrics, fmt.Appendf(nil, "\n%s %d\n", name, held))
	case waitsForSlot:
		var quota struct{ InFlight []api.InFlight }
		err := gateway.Call(r.t.Context(), http.MethodGet, api.DomainPath(tr.id)+"/quota", nil, &quota)
		if err != nil || len(quota.InFlight) != 1 || quota.InFlight[0].Waiting != 1 {
			return false
		}
		usage, err := r.usage(tr) // a request leaves the record once it has waited for a moment
		return err == nil && usage.Units == 0
	}
	return true
}

// errUnsettled means that the leader doesn't know a request's final cost yet.
var errUnsettled = errors.New("units are still reserved")

// measureSettled measures each trial once it is settled.
func (r *rig) measureSettled() {
	deadline := time.Now().Add(nodetest.Timeout)
	for _, tr := range r.trials {
		poll.Until(r.t, tr.id+" has ended", func() error { return poll.That(tr.ended.Load()) })
	}
	err := r.each(func(tr *trial) error {
		for {
			err := r.measure(tr)
			if !errors.Is(err, errUnsettled) || time.Now().After(deadline) {
				return err
			}
			time.Sleep(10 * time.Millisecond) // polling interval
		}
	})
	if err != nil {
		r.t.Fatal(err)
	}
}

// measure checks that a request has ended as intended, and reads what it has cost.
func (r *rig) measure(tr *trial) error {
	if tr.gotStatus != tr.status || !strings.Contains(tr.gotBody, tr.says) {
		return fmt.Errorf("got HTTP %d with %q, want HTTP %d with %q", tr.gotStatus, tr.gotBody, tr.status, tr.says)
	}
	if tr.path == retriedPath && tr.arrived.Load() != 3 {
		return fmt.Errorf("the backend got %d attempts, want 3", tr.arrived.Load())
	}
	switch tr.payer {
	case byBalance:
		return r.measureBalance(tr)
	case byAllowance:
		return r.measureAllowance(tr)
	}
	return r.measureInvoice(tr)
}

// measureInvoice reads the requests and units counted, and the units billed.
func (r *rig) measureInvoice(tr *trial) error {
	requests, err := r.counted(tr, 48*time.Hour)
	if err != nil {
		return err
	}
	units, err := r.counted(tr, 24*time.Hour)
	if err != nil {
		return err
	}
	usage, err := r.usage(tr)
	tr.measurements = []string{amount(requests, 0, 0), amount(units, 0, 0), amount(uint64(usage.Units), uint64(usage.Lost), 0)}
	return err
}

// usage returns what the trial's daily limit has recorded so far.
func (r *rig) usage(tr *trial) (usage api.Usage, err error) {
	err = r.get("/v1/usage", &usage, "domain", tr.product(), "window", "86400", "running", "true", "from", "2000-01-01", "to", "2999-01-01")
	return usage, err
}

// measureBalance reads what the balance and the key's budget have paid.
func (r *rig) measureBalance(tr *trial) error {
	b, err := r.leader.Balance(r.t.Context(), tr.product(), consumer)
	if err != nil {
		return err
	}
	keys, err := r.leader.Keys(r.t.Context(), tr.product(), consumer)
	if err != nil {
		return err
	}
	budget := keys[0].Budget
	if b.Reserved > 0 || budget.Reserved > 0 {
		return errUnsettled
	}
	tr.measurements = []string{amount(b.Paid, b.Lost, b.Unpaid), amount(budget.Used-budget.Lost, budget.Lost, 0)}
	return nil
}

// measureAllowance reads what an allowance and the balance behind it have paid together.
func (r *rig) measureAllowance(tr *trial) error {
	used, err := r.counted(tr, 24*time.Hour)
	if err != nil {
		return err
	}
	b, err := r.leader.Balance(r.t.Context(), tr.product(), consumer)
	if b.Reserved > 0 {
		return errUnsettled
	}
	tr.measurements = []string{amount(used-b.LostAllowance+b.Paid, b.LostAllowance+b.Lost, b.Unpaid)}
	return err
}

// counted returns the consumer's count in the product's limit with this window.
func (r *rig) counted(tr *trial, window time.Duration) (uint64, error) {
	var quota struct{ Conditions []api.Condition }
	if err := r.get(api.DomainPath(tr.product())+"/quota", &quota, "caller", consumer); err != nil {
		return 0, err
	}
	for _, c := range quota.Conditions {
		if c.Reserved > 0 {
			return 0, errUnsettled
		}
		if time.Duration(c.ResetTimeSeconds)*time.Second == window {
			return c.Used, nil
		}
	}
	return 0, fmt.Errorf("no limit has a window of %v: %+v", window, quota)
}

// get reads from the leader's admin API. The query is a list of names and values.
func (r *rig) get(path string, into any, query ...string) error {
	values := url.Values{}
	for i := 0; i < len(query); i += 2 {
		values.Set(query[i], query[i+1])
	}
	got, err := r.leader.Do(r.t.Context(), api.Request{Method: http.MethodGet, Path: path, Query: values})
	if err != nil {
		return err
	}
	return json.Unmarshal(got.Body, into)
}

// amount formats a cell of the table.
func amount(units, lost, unpaid uint64) string {
	cell := strconv.FormatUint(units, 10)
	if lost > 0 {
		cell += fmt.Sprintf(" (%d lost)", lost)
	}
	if unpaid > 0 {
		cell += fmt.Sprintf(" (%d unpaid)", unpaid)
	}
	return cell
}

// accessLog collects the nodes' access logs.
type accessLog struct {
	mu    sync.Mutex
	lines []byte
}

func (l *accessLog) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, p...)
	return len(p), nil
}

func (l *accessLog) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Contains(l.lines, []byte(text))
}
