package admin

import (
	"testing"

	"github.com/tollgate/tollgate/proxy/apierror"
)

func TestEveryCodeHasAReason(t *testing.T) {
	for _, code := range apierror.Codes {
		if rejectionReasons[code] == "" {
			t.Errorf("error %d has no reason", code)
		}
	}
}
