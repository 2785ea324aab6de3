// Calls of the command line.

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// cli runs a command, and returns its standard output. The error includes its other output.
func cli(words ...string) (string, error) {
	limited, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()
	var messages strings.Builder
	command := exec.CommandContext(limited, program, words...)
	command.Dir, command.Env, command.Stderr = folder, append(os.Environ(), "QUORATE_PROFILE="+in("client.toml")), &messages
	out, err := command.Output()
	if err != nil {
		err = fmt.Errorf("quorate %s: %w: %s", strings.Join(words, " "), err, messages.String())
	}
	return strings.TrimSpace(string(out)), err
}

// must repeats a command until it succeeds, because a busy machine can cause an election at any time.
func must(words ...string) (out string) {
	var err error
	if !within(patience, func() bool { out, err = cli(words...); return err == nil }) {
		cannot("%v", err)
	}
	return
}

// lines decodes the output of a command with --json.
func lines[T any](text string) (all []T) {
	for line := range strings.Lines(text) {
		var one T
		if err := json.Unmarshal([]byte(line), &one); err != nil {
			cannot("a command printed %q: %v", line, err)
		}
		all = append(all, one)
	}
	return
}
