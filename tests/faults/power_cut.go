// Power cuts: a killed node loses the changes that no flush has covered.

package main

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
)

// The kinds of records in the journal of shim/shim.c.
const (
	kindWrite = 1 + iota
	kindTruncate
	kindFlush
	kindCreate
	kindRename
	kindUnlink
)

const sector = 512

var tearsNothing atomic.Bool

type change struct {
	at, kind, inode, offset, length, formerSize int64
	bytes                                       []byte
}

// cutPower kills the nodes at the same moment, and takes from each what it has not flushed.
func cutPower(victims ...*node) {
	for _, n := range victims {
		n.kill()
	}
	for _, n := range victims {
		if n.awaitEnd() {
			loseUnflushed(in(n.name + ".undo"))
		}
	}
}

// outage cuts the power of the nodes, and starts them again.
func outage(victims ...*node) {
	cutPower(victims...)
	pause(0, 2.5)
	for _, n := range victims {
		n.start()
	}
}

// unflushed reads a journal, and returns the changes that no flush has covered, newest first.
func unflushed(undo string) (changes []change) {
	journal, _ := os.ReadFile(filepath.Join(undo, "journal"))
	flushed := map[int64]int64{}
	for at := int64(0); at+48 <= int64(len(journal)); {
		field := func(i int64) int64 { return int64(binary.NativeEndian.Uint64(journal[at+8*i:])) }
		end := at + 48 + field(5)
		if end > int64(len(journal)) {
			break
		}
		it := change{at, field(0), field(1), field(2), field(3), field(4), journal[at+48 : end]}
		if it.kind == kindFlush {
			flushed[it.inode] = max(flushed[it.inode], it.offset)
		} else {
			changes = append(changes, it)
		}
		at = end
	}
	slices.Reverse(changes)
	return slices.DeleteFunc(changes, func(it change) bool {
		if it.kind < kindCreate {
			return it.at < flushed[it.inode]
		}
		from, to := it.paths()
		return it.at < max(flushed[folderInode(from)], flushed[folderInode(to)])
	})
}

func (it change) paths() (from, to string) {
	from, to, _ = strings.Cut(string(it.bytes), "\n")
	return
}

func folderInode(path string) int64 {
	var status syscall.Stat_t
	syscall.Stat(filepath.Dir(path), &status)
	return int64(status.Ino)
}

// loseUnflushed does to the files of a killed node what a power cut may do. In half of the cuts, all unflushed changes are
// lost. Otherwise each written sector survives or not, and each folder keeps its changes of names up to some point.
func loseUnflushed(undo string) {
	isTorn := (*tearsAlways || rand.IntN(2) == 0) && !tearsNothing.Load()
	settled := map[string]bool{}
	for _, it := range unflushed(undo) {
		kept := filepath.Join(undo, fmt.Sprint(it.inode))
		if it.kind < kindCreate {
			undoContent(kept, it, isTorn)
			continue
		}
		from, to := it.paths()
		folder := filepath.Dir(from)
		if settled[folder] = settled[folder] || isTorn && rand.IntN(2) == 0; settled[folder] {
			continue
		}
		count("names undone", 1)
		if it.kind == kindCreate {
			os.Remove(from)
		} else if _, missing := os.Stat(from); it.kind == kindRename && missing != nil {
			os.Rename(to, from)
		}
		if it.inode != 0 {
			os.Link(kept, to)
		}
	}
}

func undoContent(path string, it change, isTorn bool) {
	file, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return
	}
	defer file.Close()
	if !isTorn || it.kind == kindTruncate {
		file.WriteAt(it.bytes, it.offset)
		file.Truncate(it.formerSize)
		count("writes undone", 1)
		return
	}
	former := append(slices.Clone(it.bytes), make([]byte, it.length-int64(len(it.bytes)))...)
	for at := int64(0); at < it.length; {
		end := min(it.length, at+sector-(it.offset+at)%sector)
		if rand.IntN(2) == 0 {
			file.WriteAt(former[at:end], it.offset+at)
		}
		at = end
	}
	count("writes torn", 1)
}
