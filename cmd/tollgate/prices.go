package main

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tollgate/tollgate/cmd/cli"
	"github.com/tollgate/tollgate/cmd/tollgate/internal/prices"
	"github.com/tollgate/tollgate/node"
)

// maxPriceListBytes is the maximum size of LiteLLM's file.
const maxPriceListBytes = 64 << 20

func (a *app) pricesCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "prices FILE MODEL...",
		Short: "Print llm.prices from LiteLLM's price list",
		Long: "Print the `prices` block of an `llm` API, in dollars per million tokens. FILE is your copy of\n" +
			"model_prices_and_context_window.json from github.com/BerriAI/litellm, or - for standard input. No node is needed.\n\n" +
			"MODEL is a name from that file. A provider prefix such as azure/ selects that provider's prices, and is left out of\n" +
			"the block, because clients don't send it. A name with * prints each matching model with its own prices.\n\n" +
			"Prices are rounded up to six decimals. Warnings list the prices that the block can't express, such as those for audio\n" +
			"or Gemini's searches. Compare the result with your provider's price list before you rely on it.",
		Example: "  tollgate prices model_prices_and_context_window.json gpt-5 'claude-sonnet-4-5*' gemini/gemini-2.5-pro",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 2 && slices.Contains(args[2:], "") {
				return cli.Usagef("MODEL is empty")
			}
			return cli.Takes("FILE", "MODEL")(cmd, args[:min(2, len(args))])
		},
		RunE: func(_ *cobra.Command, args []string) error {
			list, err := a.readPriceList(args[0])
			if err != nil {
				return err
			}

			block, warnings, err := prices.Convert(list, args[1:])
			for _, warning := range warnings {
				fmt.Fprintf(a.Stderr, "warning: %s\n", cli.Cell(warning))
			}
			if err != nil {
				return err
			}
			return a.Print(block)
		},
	}
}

func (a *app) readPriceList(name string) (_ prices.List, err error) {
	var text []byte
	if name == "-" {
		name = "standard input"
		text, err = node.ReadText(name, a.Stdin, maxPriceListBytes)
	} else {
		text, err = node.ReadTextFile(name, maxPriceListBytes)
	}
	if err != nil {
		return nil, err
	}

	list, err := prices.Parse(text)
	if err != nil {
		return nil, fmt.Errorf("%s is not LiteLLM's model_prices_and_context_window.json: %w", name, err)
	}
	return list, nil
}
