package main

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) eventsCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "events",
		Short: "Print quota events as they happen",
		Long: "Print quota events as they happen, until Ctrl-C: a window that reaches a percentage of its alertPercent.\n" +
			"With --json, each event is a line of JSON.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			return c.each(cmd.Context(), c.inOrder(cmd.Context()), true, func(node *api.Client) error {
				return node.Events(cmd.Context(), func(e api.Event) error {
					if f.json {
						line, err := json.Marshal(e)
						if err != nil {
							return err
						}
						return a.Print(append(line, '\n'))
					}
					return a.Print([]byte(eventLine(&e)))
				})
			})
		},
	}
	f.add(cmd)
	return cmd
}

// eventLine is an event for people.
func eventLine(e *api.Event) string {
	of := endpointOf(e.Endpoint)
	if e.Percent == 0 {
		return fmt.Sprintf("%s %s: more callers by %s than maxCallers; new ones share a counter until %s\n", cli.Cell(e.Domain), cli.Cell(of), cli.Cell(e.By), cli.Cell(e.WindowEndsAt))
	}
	if e.By != "" {
		of += " by " + e.By + " " + cmp.Or(e.Caller, e.CallerDigest)
	}
	return fmt.Sprintf("%s %s: %d %% of %d in the window %s, which ends at %s\n",
		cli.Cell(e.Domain), cli.Cell(of), e.Percent, e.MaxUsageQuota, windowText(e.Window), cli.Cell(e.WindowEndsAt))
}
