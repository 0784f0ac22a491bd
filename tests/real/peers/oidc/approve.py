"""Plays the user of a sign-in at provider.mjs: approve.py LINK NAME submits each page's form until none is left.

If the sign-in ends at a console, it prints the response to `GET /v1/me` there.
"""

import sys
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin
from urllib.request import HTTPCookieProcessor, ProxyHandler, build_opener

MAX_PAGES = 8


class FirstForm(HTMLParser):
    """The target and the named inputs of a page's first form."""

    def __init__(self) -> None:
        super().__init__()
        self.action: str | None = None
        self.fields: dict[str, str] = {}

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        values = {name: value or "" for name, value in attrs}
        if tag == "form" and self.action is None:
            self.action = values.get("action", "")
        elif tag == "input" and "name" in values:
            self.fields.setdefault(values["name"], values.get("value", ""))


def main() -> None:
    url, user = sys.argv[1:]
    browser = build_opener(ProxyHandler({}), HTTPCookieProcessor())
    body = None
    for _ in range(MAX_PAGES):
        with browser.open(url, body, timeout=10) as response:
            page, location = response.read().decode(), response.url
        if "Sign-in Success" in page:
            return
        if location.endswith("#/"):
            with browser.open(urljoin(location, "v1/me"), timeout=10) as response:
                sys.stdout.write(response.read().decode())
            return
        form = FirstForm()
        form.feed(page)
        if form.action is None:
            break
        if "login" in form.fields:
            form.fields.update(login=user, password=user)
        url, body = urljoin(location, form.action), urlencode(form.fields).encode()
    sys.exit(f"the provider did not confirm the sign-in; its last page was {location}")


if __name__ == "__main__":
    main()
