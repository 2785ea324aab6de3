// HTTP requests, and what their answers say about the outcome.

package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"time"
)

// An answer has the status 0 if the request got none, and -1 if it was never sent.
type answer struct {
	status int
	header http.Header
	body   []byte
}

func (a answer) isDone() bool { return a.status >= 200 && a.status < 300 }

// isUnknown is true if the manual leaves open whether the request was applied.
func (a answer) isUnknown() bool { return a.status == 0 || a.status == 500 || a.status == 504 }

// isRefused is true if the manual says that nothing was changed, and that a retry can succeed.
func (a answer) isRefused() bool { return a.status == -1 || a.status == 429 || a.status == 503 }

func (a answer) index() string {
	var fields struct{ Index string }
	json.Unmarshal(a.body, &fields)
	return fields.Index
}

var client = &http.Client{Timeout: 2500 * time.Millisecond, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}

func send(port int, method, path, body string, headers ...string) answer {
	request, _ := http.NewRequest(method, fmt.Sprintf("http://127.0.0.1:%d%s", port, path), strings.NewReader(body))
	request.GetBody = nil // Go must not repeat a write by itself.
	request.SetBasicAuth("admin", password)
	request.Header.Set("Content-Type", "application/json")
	for pair := range slices.Chunk(headers, 2) {
		request.Header.Set(pair[0], pair[1])
	}
	response, err := client.Do(request)
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) {
			return answer{status: -1}
		}
		return answer{}
	}
	defer response.Body.Close()
	content, err := io.ReadAll(response.Body)
	if err != nil {
		return answer{}
	}
	return answer{response.StatusCode, response.Header, content}
}

// A sender is a way to send a request, such as ask or insist.
type sender func(method, path, body string, headers ...string) answer

// ask sends one request to this node.
func (n *node) ask(method, path, body string, headers ...string) answer {
	a := send(n.port+3, method, "/v1/"+path, body, headers...)
	count(fmt.Sprint("status ", a.status), 1)
	return a
}

// ask sends one request to any member.
func ask(method, path, body string, headers ...string) answer {
	return anyMember().ask(method, path, body, headers...)
}

// insist repeats a request until its outcome is known, for at most a minute.
func insist(method, path, body string, headers ...string) (a answer) {
	within(time.Minute, func() bool {
		a = ask(method, path, body, headers...)
		return !a.isUnknown() && !a.isRefused()
	})
	return
}
