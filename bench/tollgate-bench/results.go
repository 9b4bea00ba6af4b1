package main

import (
	"bytes"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/bench"
	"github.com/tollgate/tollgate/bench/report"
	"github.com/tollgate/tollgate/cmd/cli"
)

func (a *app) compareCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "compare OLD NEW",
		Short: "Compare two benchmark results",
		Long: "Compare two results of `tollgate-bench run`, each given as its directory or report.json. The output shows\n" +
			"which figures differ by more than their noise and, for two runs of the same commit, whether the runs agree.",
		Args: cli.Takes("OLD", "NEW"),
		RunE: func(_ *cobra.Command, args []string) error {
			before, err := report.Load(args[0])
			if err != nil {
				return err
			}
			after, err := report.Load(args[1])
			if err != nil {
				return err
			}

			var out bytes.Buffer
			if err := report.Compare(before, after).Write(&out); err != nil {
				return err
			}
			return a.Print(out.Bytes())
		},
	}
}

func (a *app) pageCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "page RESULT",
		Short: "Render a benchmark result as Markdown",
		Long: "Render a result of `tollgate-bench run`, given as its directory or report.json, as a Markdown page with\n" +
			"tables and links to its plots.",
		Args: cli.Takes("RESULT"),
		RunE: func(_ *cobra.Command, args []string) error {
			run, err := report.Load(args[0])
			if err != nil {
				return err
			}
			plots, err := plotsBeside(args[0])
			if err != nil {
				return err
			}

			if file != "" {
				return writePage(run, plots, file)
			}
			page, err := pageOf(run, plots, ".")
			if err != nil {
				return err
			}
			return a.Print(page)
		},
	}

	cmd.Flags().StringVarP(&file, "output", "o", "", "`FILE` to write the page to instead of standard output")
	return cmd
}

// plotsBeside lists a run's plots, given its directory or a file in it.
func plotsBeside(path string) ([]string, error) {
	if info, err := os.Stat(path); err == nil && !info.IsDir() {
		path = filepath.Dir(path)
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}

	var plots []string
	for _, e := range entries {
		if ext := filepath.Ext(e.Name()); ext == ".png" || ext == ".svg" {
			plots = append(plots, filepath.Join(path, e.Name()))
		}
	}
	return plots, nil
}

// writePage writes a run's page to a file.
func writePage(run *report.Run, plots []string, file string) error {
	page, err := pageOf(run, plots, filepath.Dir(file))
	if err != nil {
		return err
	}
	return os.WriteFile(file, page, 0o644)
}

// pageOf renders a run's page with links relative to dir.
func pageOf(run *report.Run, plots []string, dir string) ([]byte, error) {
	links := make([]string, len(plots))
	for i, plot := range plots {
		link, err := relative(dir, plot)
		if err != nil {
			return nil, err
		}
		links[i] = filepath.ToSlash(link)
	}

	var page bytes.Buffer
	if err := run.WritePage(&page, links, bench.Summaries()); err != nil {
		return nil, err
	}
	return page.Bytes(), nil
}

// relative returns the path of file relative to dir.
func relative(dir, file string) (string, error) {
	from, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	to, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	return filepath.Rel(from, to)
}
