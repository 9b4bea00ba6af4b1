package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/node/admin/api"
)

func (a *app) backupCommand() *cobra.Command {
	var f clientFlags
	var output string
	cmd := &cobra.Command{
		Use:   "backup -o FILE",
		Short: "Save the domains, quotas and consumers of a cluster to a file",
		Long: "Save the domains with their history and secrets, the used quotas, the consumers and the audit log to a file.\n" +
			"The cluster serves requests meanwhile. Only the owner can read the file. A complete backup replaces an older\n" +
			"file of the same name.",
		Example: "  tollgate backup -o tollgate-$(date +%F).backup",
		Args:    cli.Takes(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if output == "" {
				return cli.Usagef("-o is missing: the file to write")
			}
			c, err := a.client(&f)
			if err != nil {
				return err
			}
			size, err := c.backup(cmd.Context(), output)
			if err != nil {
				return err
			}
			return a.Print(fmt.Appendf(nil, "%s: %d bytes\n", cli.Cell(output), size))
		},
	}
	f.add(cmd)
	cmd.Flags().StringVarP(&output, "output", "o", "", "`FILE` to write")
	return cmd
}

// backup writes a backup to a file of mode 0600, which takes the place of an older one
// once it is whole and on the disk. Where a link leads to the file, the link stays.
func (c *client) backup(ctx context.Context, name string) (size int64, err error) {
	if target, err := filepath.EvalSymlinks(name); err == nil {
		name = target
	}
	info, err := os.Stat(name)
	stream := err == nil && !info.Mode().IsRegular() // a pipe, or /dev/stdout
	beside := filepath.Dir(name)
	if stream {
		beside = ""
	}
	file, err := os.CreateTemp(beside, filepath.Base(name)+".*")
	if err != nil {
		return 0, err
	}
	defer os.Remove(file.Name()) // what is not renamed
	err = c.each(ctx, c.inOrder(ctx), true, func(node *api.Client) error {
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if err := file.Truncate(0); err != nil {
			return err
		}
		size, err = node.Backup(ctx, file)
		return err
	})
	if err == nil && stream {
		err = copyTo(name, file)
	} else if err == nil {
		err = file.Sync()
	}
	if closed := file.Close(); err == nil {
		err = closed
	}
	if err != nil || stream {
		return size, err
	}
	if err := os.Rename(file.Name(), name); err != nil {
		return size, err
	}
	return size, syncDir(filepath.Dir(name))
}

// copyTo writes a whole file to something that is no file.
func copyTo(name string, file *os.File) error {
	to, err := os.OpenFile(name, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = file.Seek(0, io.SeekStart)
	if err == nil {
		_, err = io.Copy(to, file)
	}
	return errors.Join(err, to.Close())
}

// syncDir brings the names in a directory to the disk.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (a *app) restoreCommand() *cobra.Command {
	var f clientFlags
	var confirm bool
	cmd := &cobra.Command{
		Use:   "restore FILE",
		Short: "Replace the domains, quotas and consumers of a cluster by a backup",
		Long: "Replace the domains, quotas and consumers of a cluster by those of a backup. Without --confirm, a cluster\n" +
			"with domains stays as it is, and the command lists the API keys that would become valid again, such as deleted\n" +
			"ones, and those that would end. The members, the ID of the\n" +
			"cluster and its audit log stay. Quota units that nodes had leased at the time of the backup count as used.\n" +
			"A damaged file is refused and changes nothing.",
		Args: cli.Takes("FILE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			raw, err := os.ReadFile(args[0])
			if err != nil {
				return err
			}
			query := url.Values{}
			if confirm {
				query.Set("confirm", "true")
			}
			if !cmd.Flags().Changed("timeout") { // as long as a slow link takes
				f.timeout = time.Hour
			}
			return a.call(cmd, &f, api.Request{Method: http.MethodPost, Path: api.RestorePath, Query: query, Body: raw, Type: "application/octet-stream"}, func(response []byte, out *bytes.Buffer) error {
				var r api.Restored
				if err := read(response, &r); err != nil {
					return err
				}
				fmt.Fprintf(out, "Restored the backup of %s, cluster %s: %s%s\n", cli.Cell(r.CreatedAt), cli.Cell(r.ClusterID), cli.Plural(r.Domains, "domain"), except(r.Pending))
				for _, k := range r.Keys {
					effect := "is not valid any more"
					if k.Valid {
						effect = "is valid again"
					}
					fmt.Fprintf(out, "%s/%s: the key %s… %s\n", cli.Cell(k.Domain), cli.Cell(k.Consumer), cli.Cell(k.Prefix), effect)
				}
				if more := r.KeysRestored + r.KeysEnded - len(r.Keys); more > 0 {
					fmt.Fprintf(out, "and %d more\n", more)
				}
				return nil
			})
		},
	}
	f.add(cmd)
	cmd.Flags().BoolVar(&confirm, "confirm", false, "replace the domains of the cluster")
	return cmd
}
