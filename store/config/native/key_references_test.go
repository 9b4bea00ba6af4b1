package native

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store/config/reader"
)

func TestReferencesInKeys(t *testing.T) {
	for route, want := range map[string]string{"/${env:STAFF}/**": "deploy the file with tollgate apply", "/${STAFF}/**": "write ${env:STAFF}"} {
		if got := fmt.Sprint(mustParse(t, shop("routes: {'"+route+"': {}}")).Warnings); !strings.Contains(got, want) {
			t.Errorf("%s: the warnings are %s", route, got)
		}
	}
	secret := []byte(shop("routes: {'/${secret:a}': {}}"))
	if _, err := Parse(secret, importing); !strings.Contains(fmt.Sprint(err), "appear in logs") {
		t.Errorf("a secret in a key: %v", err)
	}
	if _, err := Parse(secret, reader.Options{}); err != nil {
		t.Errorf("a stored document no longer opens: %v", err)
	}
	d := mustParse(t, shop("routes: {/a: {respond: {body: {'$${env:A}': 1, '${b}': 2}}}}")).API
	if got := fmt.Sprintf("%+v", endpoint(t, d, "/a").Plugins.Mock); !strings.Contains(got, `{"${env:A}":1,"${b}":2}`) {
		t.Errorf("the response is %s", got)
	}
}
