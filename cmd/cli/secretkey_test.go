package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSecretKeyFiles(t *testing.T) {
	longest := strings.Repeat("k", 4096)
	for content, want := range map[string]string{
		"k": "k", "k\n": "k", "k\r\n": "k", " k \n": " k ", "k\n\n": "k", "k\r": "k",
		longest + "\r\n": longest,
		"\ufeffk\n":      "k", "\xff\xfek\x00\r\x00\n\x00": "k", "\xfe\xff\x00k\x00\n": "k", // as Windows saves it
		"a\nb": "", "k\n# of the shop\n": "", "k\x00\n\x00": "", "k\xfc": "", // rejected
	} {
		file := filepath.Join(t.TempDir(), "key")
		if err := os.WriteFile(file, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := readSecretKey("--secret-key-file", file)
		if got != want || (err != nil) != (want == "") {
			t.Errorf("%.20q: %.20q %v", content, got, err)
		}
	}
}
