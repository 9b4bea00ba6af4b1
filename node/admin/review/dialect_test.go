package review

import (
	"strings"
	"testing"

	"github.com/tollgate/tollgate/store"
	"github.com/tollgate/tollgate/store/config/reader"
)

// TestUpgradeRejection checks that a rejection during a rolling upgrade names the level that the document needs.
func TestUpgradeRejection(t *testing.T) {
	for backend, want := range map[string]string{
		`"http://10.0.0.5"`: "the native format needs feature level 7 on every node, but a member",
		`{"url": "http://10.0.0.5", "host": "shop.internal"}`: "this document uses a setting that needs feature level 8 on every node, but a member",
	} {
		d := DialectOf(mustParse(t, `{"apis": {"shop": {"backend": `+backend+`}}}`, reader.Options{}))
		for _, message := range []string{store.ErrUpgrading.Error(), oldUpgrading} {
			if got := d.Reword(message); !strings.HasPrefix(got, want) {
				t.Errorf("backend %s: got %q, want %q", backend, got, want)
			}
		}
	}
}
