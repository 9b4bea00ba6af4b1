package node

import (
	"github.com/tollgate/tollgate/proxy"
	"github.com/tollgate/tollgate/proxy/apierror"
	"github.com/tollgate/tollgate/proxy/plugin/rewrite"
	"github.com/tollgate/tollgate/proxy/plugin/schemacheck"
	"github.com/tollgate/tollgate/proxy/route"
	"github.com/tollgate/tollgate/store/catalog"
)

// ParseOptions returns the options for new documents. They include the checks of the data plane, so
// that it can serve every accepted document.
func ParseOptions() catalog.ParseOptions {
	return catalog.ParseOptions{
		New: true, Advise: true,
		Pattern: func(pattern string) error {
			_, err := route.Compile(pattern)
			return err
		},
		Endpoints:   proxy.Reach,
		Rewrite:     rewrite.Check,
		RewriteHint: rewrite.Hint,
		ErrorCode:   apierror.CheckCode,
		Schemas:     schemacheck.Check,
	}
}
