package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/nodetest"
)

// TestApplyLimits checks that --merge combines files for one domain, that an API spec is rejected, and that
// apply --prune leaves limits alone.
func TestApplyLimits(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(args string, status int, want string) {
		t.Helper()
		got := command{args: words(args), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
		if all := strings.ReplaceAll(got.out+got.err, dir+"/", ""); got.status != status || all != want {
			t.Errorf("tollgate %s: %d\n got %s\nwant %s", args, got.status, all, want)
		}
	}
	write("a.yaml", "domain: shop\ndescriptors:\n- {key: user, rate_limit: {unit: day, requests_per_unit: 5}}\n")
	write("b.yaml", "domain: shop\ndescriptors:\n- {key: team, rate_limit: {unit: day, requests_per_unit: 9}}\n")
	expect("ratelimit apply -f "+dir, cli.Failed, "tollgate ratelimit apply: nothing was changed\n  b.yaml: configures the same domain as a.yaml; add --merge to combine them\n")
	expect("ratelimit apply --merge --dry-run -f "+dir, cli.Done, "ratelimit~shop: would be created from a.yaml, b.yaml\n")
	expect("ratelimit apply --merge -f "+dir, cli.Done, "ratelimit~shop: revision 1 is live, from a.yaml, b.yaml\n")
	expect("ratelimit apply --merge -f "+dir, cli.Done, "ratelimit~shop: unchanged\n")
	expect("ratelimit show shop --json", cli.Done, `{
  "domain": "shop",
  "descriptors": [
    {
      "key": "user",
      "rate_limit": {
        "unit": "day",
        "requests_per_unit": 5
      }
    },
    {
      "key": "team",
      "rate_limit": {
        "unit": "day",
        "requests_per_unit": 9
      }
    }
  ]
}
`)
	write("b.yaml", document)
	expect("ratelimit apply -f "+dir, cli.Failed, "tollgate ratelimit apply: nothing was changed\n  b.yaml: describes an API, not limits for the rate limit service; deploy it with `tollgate apply`\n")
	if err := os.Remove(filepath.Join(dir, "a.yaml")); err != nil {
		t.Fatal(err)
	}
	expect("apply --prune -f "+dir, cli.Done, "shop: revision 1 is live, from b.yaml\n  GET /shop/x → http://127.0.0.1:8080/x\n")
	expect("ratelimit list", cli.Done, "DOMAIN  REVISION  API\nshop    1         ratelimit~shop\n")
	expect("ratelimit delete shop", cli.Done, "shop: deleted\n")
	expect("ratelimit list", cli.Done, "There are no limits yet. To add some, run `tollgate ratelimit apply -f PATH`.\n")
}

// TestApplyConfigMap checks that limits can be read from a ConfigMap with one or more files.
func TestApplyConfigMap(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1).Nodes[0]
	dir := t.TempDir()
	run := func(text string, status int) string {
		t.Helper()
		if err := os.WriteFile(filepath.Join(dir, "cm.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		got := command{args: words("ratelimit apply -f " + dir), env: []string{"TOLLGATE_ADMIN_URL=http://" + n.AdminAddr()}}.run(t.Context())
		if got.status != status {
			t.Errorf("%+v", got)
		}
		return strings.ReplaceAll(got.out+got.err, dir+"/", "")
	}
	const head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: ratelimit-config}\ndata:\n  LOG_LEVEL: debug\n"
	got := run(head+"  config.yaml: |\n    domain: shop\n    descriptors:\n    - key: user\n      rate_limit: {unit: day, requests_per_unit: 5}\n"+
		"  second: |\n    domain: pets\n    descriptors: []\n", cli.Done)
	if want := "ratelimit~shop: revision 1 is live, from cm.yaml, config.yaml\nratelimit~pets: revision 1 is live, from cm.yaml, second\n"; got != want {
		t.Errorf("got %s\nwant %s", got, want)
	}
	if got := run(head, cli.Failed); !strings.Contains(got, "cm.yaml: the ConfigMap's data contains no config files") {
		t.Error(got)
	}
	if got := run(head+"  config.yaml: |\n    domain: 5\n    descriptors: 5\n", cli.Failed); !strings.Contains(got, "cm.yaml, config.yaml: $.descriptors: must be a list") {
		t.Error(got)
	}
}
