package main

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) certificatesCommand() *cobra.Command {
	var f clientFlags
	cmd := &cobra.Command{
		Use:   "certificates",
		Short: "List the certificates of the nodes, and orders that have failed",
		Long: "List the certificates that the nodes show, those that end first at the top, with the next renewal of those that\n" +
			"the cluster orders itself. Hosts without a certificate, and those whose last order has failed, come first.",
		Args: cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.call(cmd, &f, api.Request{Method: http.MethodGet, Path: api.CertificatesPath}, func(response []byte, out *bytes.Buffer) error {
				var all api.Certificates
				if err := read(response, &all); err != nil {
					return err
				}
				return showCertificates(all, out)
			})
		},
	}
	f.add(cmd)
	return cmd
}

func showCertificates(all api.Certificates, out *bytes.Buffer) error {
	if len(all.Missing) > 0 {
		fmt.Fprintf(out, "The list is without the certificates of %s.\n", strings.Join(all.Missing, ", "))
	}
	moment := func(at int64) string {
		if at == 0 {
			return "-"
		}
		return time.Unix(at, 0).UTC().Format(time.RFC3339)
	}
	var rows [][]string
	failed := map[string]api.CertificateOrder{}
	for _, o := range all.Orders {
		failed[o.Host] = o
	}
	for _, c := range all.Certificates {
		problem, renews := "", c.RenewsAt
		if c.RenewsAt != 0 && len(c.Names) > 0 { // ordered by the cluster, for one host
			o := failed[c.Names[0]]
			problem, renews = o.Error, max(renews, o.NextAt)
			delete(failed, c.Names[0])
		}
		rows = append(rows, []string{strings.Join(c.Names, ","), c.Issuer, moment(c.EndsAt), moment(renews), c.Use, strings.Join(c.Nodes, ","), problem})
	}
	var none [][]string
	for _, o := range all.Orders {
		if _, without := failed[o.Host]; without {
			none = append(none, []string{o.Host, "-", "-", moment(o.NextAt), "clients", "-", cmp.Or(o.Error, "none: it is being ordered")})
		}
	}
	return cli.Table(out, "NAMES|ISSUER|ENDS|RENEWS|USE|NODES|ERROR", append(none, rows...))
}
