"""The kit of every Python script that starts a gateway. Directories outside tests/bench import it through a link.

    with Gateway(executable) as gateway:
        response = gateway.chat("gpt-5-mini")
        (work,) = gateway.provider.all_work()

gateway       `portolan serve` as in the quick start, with a budget of $20. More edges can join it.
cluster       `portolan up`, for a script that needs three central nodes or emulated distance. Also see fleet, members.
mesh          What both have: nodes that can be killed and restarted, commands, and requests.
model_server  A model server with slots, a queue and a context length, which can hang and counts what it serves.
catalog       Tenants, keys, replicas and models, in any number.
web           An HTTP client, a server for one function, and certificates. async_web has a server for high load.
processes     Other programs, their installation, and free ports.
checks        Waiting for a condition, and verdicts.

The kit tunes nothing. A script that needs a setting that the manual's reader would not write, such as `concurrency`,
a provider's price or a larger budget, names it, with a comment on what goes wrong without it.
"""
