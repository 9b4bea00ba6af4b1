package main

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/client"
	"github.com/tollgate/tollgate/node/nodetest"
)

// mapsShop runs commands against a cluster with the API geo.
type mapsShop struct {
	t *testing.T
	c *nodetest.Cluster
}

func newMapsShop(t *testing.T, nodes int) mapsShop {
	t.Parallel()
	c := nodetest.Start(t, nodes)
	c.Raised()
	return mapsShop{t, c}
}

// file returns the -f flag for a file in which the product maps sells geo with the given settings.
func (s mapsShop) file(settings string) string {
	return " -f " + writeFile(s.t, "maps.yaml", `
apis:
  geo: {backend: "http://127.0.0.1:1", auth: apiKey, respond: {body: ok}}
products:
  maps: {apis: geo, `+settings+"}\n")
}

// do runs a command, and checks its exit status and output. A wanted string that starts with ! must be absent.
func (s mapsShop) do(line string, status int, wanted ...string) (stdout string) {
	s.t.Helper()
	got := command{args: words(line), env: []string{client.EnvAdminURL + "=" + s.c.Nodes[0].AdminURL()}}.run(s.t.Context())
	text := strings.Join(words(got.out+" "+got.err), " ")
	if got.status != status {
		s.t.Fatalf("%s: got status %d, want %d: %s", line, got.status, status, text)
	}
	for _, want := range wanted {
		if part, absent := strings.CutPrefix(want, "!"); strings.Contains(text, part) == absent {
			s.t.Errorf("%s: want %q in: %s", line, want, text)
		}
	}
	return strings.TrimSpace(got.out)
}

// refused checks that --strict refuses a file because of a warning, and changes nothing.
func (s mapsShop) refused(file string, wanted ...string) {
	s.t.Helper()
	before := s.do("revisions maps", 0)
	s.do("apply --dry-run"+file, 0, wanted...)
	s.do("apply --dry-run --strict"+file, cli.Failed, wanted...)
	s.do("apply --strict"+file, cli.Failed, wanted...)
	if after := s.do("revisions maps", 0); after != before {
		s.t.Errorf("the revisions changed from\n%s\nto\n%s", before, after)
	}
}

// get sends n requests to geo through the nodes in turn, and checks their status.
func (s mapsShop) get(key string, n, status int) {
	s.t.Helper()
	for i := range n {
		request, _ := http.NewRequestWithContext(s.t.Context(), http.MethodGet, "http://"+s.c.Nodes[i%len(s.c.Nodes)].ProxyAddr()+"/geo/x", nil)
		request.Header.Set("X-Api-Key", key)
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			s.t.Fatal(err)
		}
		body, _ := io.ReadAll(response.Body)
		_ = response.Body.Close()
		if response.StatusCode != status {
			s.t.Fatalf("got %d %s, want %d", response.StatusCode, body, status)
		}
	}
}

func TestOwnConsumersOfSoldAPI(t *testing.T) {
	s := newMapsShop(t, 1)
	const sold, forbidden = `API "geo" is sold through a product (maps)`, `can't have its own consumers, because product "maps"`
	list := writeFile(t, "list.csv", "id\nkim\n")
	s.do("apply"+s.file("title: Maps"), 0)
	s.do("consumers put maps acme", 0, "!warning")
	s.do("consumers put geo bob", 0, sold)
	s.do("consumers import geo "+list, 0, sold)
	key := s.do("keys add geo bob", 0, sold)
	s.get(key, 1, 200)

	exclusive := s.file("exclusive: true")
	s.refused(exclusive, `locks out 2 consumers of API "geo"`)
	s.do("apply"+exclusive, 0, "locks out 2 consumers")
	s.do("apply --strict"+exclusive, 0, "!warning")
	s.get(key, 1, 403)
	s.do("consumers put geo lee", cli.Failed, forbidden)
	s.do("consumers import geo "+list, cli.Failed, forbidden)
	s.do("keys add geo bob", cli.Failed, forbidden)
	s.do("consumers put geo bob --name Bob", 0, "get HTTP 403")
	s.refused(s.file("title: Maps"), "has exclusive, but this document does not")
	s.do("consumers move geo maps", 0)
	s.get(key, 1, 200)
}

func TestRemovedPlan(t *testing.T) {
	s := newMapsShop(t, 1)
	plans := func(list string) string { return s.file("limits: 10/month by consumer, plans: {" + list + "}") }
	s.do("apply"+plans("pro: {limits: 99/month}, unused: {limits: 20/month}, beta: {scopes: beta}"), 0)
	s.do("consumers import maps "+writeFile(t, "list.csv", "id,plan\na,pro\nb,pro\nc,beta\nd,\n"), 0)
	s.refused(plans("professional: {limits: 99/month}"), `removes the plan "pro", which leaves 2 consumers`, `removes the plan "beta", which leaves 1 consumer `, `!"unused"`)
	s.refused(plans("pro: {scopes: beta}, beta: {scopes: beta}"), `removes the limits of the plan "pro", which leaves 2 consumers`)
	s.do("apply"+plans("pro: {limits: 99/month}, beta: {scopes: beta}"), 0, "!removes")
	s.do("consumers put maps d --plan beta", 0, "!warning")
}

func TestRemovedPrepaid(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("prepaid: true"), 0)
	s.do("consumers put maps acme", 0)
	s.do("consumers put maps kim", 0)
	s.do("balance add maps acme 30 --id a", 0)
	s.refused(s.file("title: Maps"), "removes prepaid, although the balances of 1 consumer still have 30 units")
	s.do("balance add maps acme --id b -- -30", 0)
	s.do("apply --dry-run"+s.file("title: Maps"), 0, "!removes prepaid")
}

func TestOrphanedOverride(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("limits: 10/month by consumer"), 0)
	s.do("consumers put maps acme", 0)
	s.do("quota set maps --by consumer --caller acme 5000/month", 0)
	s.do("apply --strict"+s.file("limits: 20/month by consumer"), 0, "!warning")
	s.refused(s.file("limits: 20/day by consumer"), "deletes the overrides for acme")
}

func TestEndOfTrial(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("limits: 10/month by consumer, plans: {trial: {keyLifetime: 14d}, pro: {limits: 99/month}}"), 0)
	for _, id := range []string{"acme", "kim"} {
		s.do("consumers put maps "+id+" --plan trial", 0, "!warning")
		s.do("keys add maps "+id, 0)
	}
	s.do("consumers put maps acme --name Acme --plan trial", 0, "!warning")
	s.do("consumers put maps acme --plan pro", 0, "still expires", "tollgate keys put maps acme tg_", "--expires never")
	s.do("consumers put maps acme --plan trial", 0, "!warning")
	s.do("consumers import maps "+writeFile(t, "list.csv", "id,plan\nacme,trial\nkim,pro\nlee,pro\n"), 0, "the keys of 1 consumer still expire (kim)")
}

func TestRunningInvoice(t *testing.T) {
	s := newMapsShop(t, 3)
	s.do("apply"+s.file("limits: [1000/30d by consumer, 500/30d by key], plans: {pro: {scopes: export}}"), 0)
	s.do("consumers put maps acme --plan pro --label org=acme-inc", 0)
	first, second := s.do("keys add maps acme --name ci", 0), s.do("keys add maps acme", 0)
	s.get(first, 20, 200)
	s.get(second, 4, 200)
	const usage = "usage maps --from 2000-01-01 "
	s.do(usage+"--by consumer", 0, "no usage recorded", "--running")
	s.do(usage+"--by consumer --running --columns plan,labels", 0, "CONSUMER PLAN LABEL:ORG UNITS LOST STATUS acme pro acme-inc 24 0 provisional", "!warning")
	s.do(usage+"--by consumer --running --columns label:org --csv", 0, "consumer,name,label:org,units,lost,provisional acme,,acme-inc,24,0,true")
	s.do(usage+"--by consumer --running --columns plan --json", 0, `"provisional":`, `"plan":`, "!acme-inc")
	s.do(usage+"--by day --columns plan", cli.Failed, "grouped by consumer or by key")

	prefix := first[:11]
	s.do("keys delete maps acme "+prefix, 0)
	s.do(usage+"--by key --running --csv", 0, "consumer,name,key,keyName,units,lost,provisional", "acme,,"+prefix+",ci,20,0,true", "acme,,"+second[:11]+",,4,0,true")

	s.do("quota reset maps --window 2592000 --by consumer --caller acme", 0)
	s.get(second, 1, 200)
	s.do(usage+"--by consumer --running --csv", 0, "acme,,25,0,true") // the first window waits to be recorded
}

func TestInvoiceFromOtherStatuses(t *testing.T) {
	s := newMapsShop(t, 1)
	s.do("apply"+s.file("limits: [{max: 9, per: 30d, by: consumer, statuses: 2xx}, {max: 9, per: 2h, by: consumer}]"), 0)
	s.do("consumers put maps acme", 0)
	s.get(s.do("keys add maps acme", 0), 1, 200)
	s.do("usage maps --from 2000-01-01 --running --window 7200", 0, "counts responses with any status", "--window 2592000")
	s.do("usage maps --from 2000-01-01 --running --window 2592000", 0, "!warning")
}
