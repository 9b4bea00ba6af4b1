package node

import (
	"os"
	"path/filepath"
	"testing"
)

// TestBearerToken checks that a token file must contain the token and nothing else.
func TestBearerToken(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "token")
	read := func(content string) (string, error) {
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return bearerToken("usage-webhook-token-file", file)
	}
	for _, bad := range []string{"\n", "Bearer om_1", "om_1\nom_2"} {
		if _, err := read(bad); err == nil {
			t.Errorf("%q was accepted as a token", bad)
		}
	}
	if token, err := read("om_1\n"); err != nil || token != "om_1" {
		t.Errorf("token %q: %v", token, err)
	}
}
