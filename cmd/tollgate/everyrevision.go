package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
)

// rollBack makes a revision live again in each region that --admin-url names. Regions number their revisions
// themselves, so the document of the first region decides.
func (a *app) rollBack(cmd *cobra.Command, f *clientFlags, key string, revision uint64, ifMatch string) error {
	regions, err := a.regionsOf(cmd.Context(), f)
	if err != nil {
		return err
	}
	if err := checkIfMatch(regions, ifMatch); err != nil {
		return err
	}
	numbers := map[string]uint64{regions[0].id: revision}
	if len(regions) > 1 {
		document, err := regions[0].document(cmd.Context(), key, revision)
		if err != nil {
			return fmt.Errorf("nothing was changed: region %s: %w", regions[0].name, err)
		}
		for _, r := range regions[1:] {
			if numbers[r.id], err = r.revisionOf(cmd.Context(), key, document, revision); err != nil {
				return fmt.Errorf("nothing was changed: region %s: %w", r.name, err)
			}
		}
	}
	return inTurn(regions, func(r region) error {
		body, err := json.Marshal(api.RollBack{Revision: numbers[r.id]})
		if err != nil {
			return err
		}
		return a.ask(cmd.Context(), r, f, deployRequest(key, ifMatch, body), func(response *api.Answer, out *bytes.Buffer) error {
			return a.showDeployed(response.Body, out)
		})
	})
}

// document returns the document of a revision as JSON, without its secrets.
func (c *client) document(ctx context.Context, key string, revision uint64) ([]byte, error) {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.RevisionsPath(key) + "/" + strconv.FormatUint(revision, 10)})
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

// revisionOf returns the number of the revision with a document: the given number if it fits, or else the newest
// that does.
func (c *client) revisionOf(ctx context.Context, key string, document []byte, number uint64) (uint64, error) {
	response, err := c.do(ctx, api.Request{Method: http.MethodGet, Path: api.RevisionsPath(key)})
	if err != nil {
		return 0, err
	}
	var list []api.Revision
	if err := read(response.Body, &list); err != nil {
		return 0, err
	}
	var same []uint64
	for _, r := range list {
		text, err := c.document(ctx, key, r.Revision)
		if err != nil {
			return 0, err
		}
		if bytes.Equal(text, document) {
			if r.Revision == number {
				return number, nil
			}
			same = append(same, r.Revision)
		}
	}
	switch {
	case same == nil:
		return 0, fmt.Errorf("no revision has the document of revision %d: roll back each region by a number of its own", number)
	case len(same) > 1 && bytes.Contains(document, []byte(catalog.SecretPlaceholder)):
		return 0, fmt.Errorf("the revisions %d and %d may differ in their secrets: roll back each region by a number of its own", same[1], same[0])
	}
	return same[0], nil
}
