package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
	"github.com/tollgate/tollgate/store/catalog"
	"github.com/tollgate/tollgate/store/config/overlay"
)

// call sends one request and prints the answer: its JSON as it came, or what
// show makes of it for people.
func (a *app) call(cmd *cobra.Command, f *clientFlags, rq api.Request, show func(response []byte, out *bytes.Buffer) error) error {
	return a.callForTag(cmd, f, rq, func(response *api.Answer, out *bytes.Buffer) error { return show(response.Body, out) })
}

// callForTag is call where the answer's ETag is shown too.
func (a *app) callForTag(cmd *cobra.Command, f *clientFlags, rq api.Request, show func(response *api.Answer, out *bytes.Buffer) error) error {
	c, err := a.client(f)
	if err != nil {
		return err
	}
	if !rq.Reads() {
		regions, err := a.regions(cmd.Context(), c)
		if err != nil {
			return err
		}
		if len(regions) > 1 {
			return cli.Usagef("--admin-url names nodes of %d regions, %s: this command changes one region", len(regions), regionNames(regions))
		}
	}
	return a.ask(cmd.Context(), region{client: c}, f, rq, show)
}

// ask sends one request to a region and prints the answer.
func (a *app) ask(ctx context.Context, r region, f *clientFlags, rq api.Request, show func(response *api.Answer, out *bytes.Buffer) error) error {
	response, err := r.do(ctx, rq)
	var rejected *rejectedError
	if f.json && errors.As(err, &rejected) {
		return errors.Join(err, a.printJSON(r, rejected.response.Body))
	}
	if err != nil {
		return err
	}
	if f.json {
		return a.printJSON(r, response.Body)
	}
	if err := a.Print([]byte(r.title())); err != nil { // before the warnings
		return err
	}
	var out bytes.Buffer
	if err := show(response, &out); err != nil {
		return err
	}
	return a.Print(out.Bytes())
}

// read decodes an answer of a node.
func read(response []byte, into any) error {
	if err := json.Unmarshal(response, into); err != nil {
		return fmt.Errorf("the node's answer is not what this version of tollgate expects: %w", err)
	}
	return nil
}

// warn lists warnings on stderr: stdout is for what was asked. document is what they are about; nil if
// it is not known.
func (a *app) warn(warnings []catalog.Problem, document *overlay.Document) {
	for _, p := range placed(warnings, document) {
		fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Cell(p.String()))
	}
}
