package toast

import (
	"strings"
	"testing"
)

// TestSingleUseWarns: an import says what clients must do so that two requests in one
// second are two.
func TestSingleUseWarns(t *testing.T) {
	doc := mustParse(t, strings.Replace(minimal(""), `"plugins":{`, `"plugins":{"HMAC":{"secretKey":"k","clockSkew":60,"singleUse":true},`, 1), ParseOptions{})
	if len(doc.Warnings) != 1 || !strings.Contains(doc.Warnings[0].Message, "a fraction that does not repeat") {
		t.Errorf("%v", doc.Warnings)
	}
}
