# portolan models test -f deploy/examples/private-api.yaml deploy/examples/private-api.fixtures.yaml
fixtures:
  - name: a call
    model: pythia
    call: {messages: [{role: system, content: Be brief.}, {role: user, content: Hello}], max_tokens: 9, seed: 1}
    expect:
      sent:
        dialog: [{who: instruction, says: Be brief.}, {who: user, says: Hello}]
        knobs: {max_new: 9}
        drip: false
        revision: 2
      lost: [seed]
  - name: an answer
    model: pythia
    answer: {errno: 0, result: {utterance: Good day, why: DONE}, meter: {read: 3, wrote: 2}}
    expect: {text: Good day, finish: stop, input_tokens: 3, output_tokens: 2}
  - name: a stream
    model: pythia
    stream: |
      {"bit": "Good"}
      {"bit": " day"}
      {"why": "LIMIT", "meter": {"read": 3, "wrote": 2}}
    expect: {text: Good day, finish: length, output_tokens: 2}
  - name: a stream that breaks off
    model: pythia
    stream: '{"bit": "Good"}'
    expect: {error: upstream_cut}
  - name: an error in a success
    model: pythia
    answer: {errno: 17, errmsg: slow down}
    expect: {error: upstream_rate_limited}
  - name: a caller's mistake under a server's status
    model: pythia
    status: 500
    answer: {errno: 22, errmsg: heat is too high}
    expect: {error: invalid_request, message: heat is too high}
