"""Uses a client that was generated from the OpenAPI document to create a tenant and an app, and to mint a key.

Arguments: the admin API's URL, and the directory of an operator's credentials. Prints the key's secret.
"""

import ssl
import sys
from pathlib import Path

from admin_client import Client
from admin_client.api.catalog import create_app_object, create_tenant_object
from admin_client.api.keys import mint_key
from admin_client.models import ConfigApp, ConfigTenant, CreateKeyRequest, IssuedKey, KeyBudget


def main() -> None:
    """Exits with a message if a request fails."""
    url, operator = sys.argv[1], Path(sys.argv[2])
    tls = ssl.create_default_context(cafile=operator / "ca.pem")
    # A node's certificate has the node's name, and no address.
    tls.check_hostname = False
    tls.load_cert_chain(operator / "node.pem", operator / "node.key")
    with Client(base_url=url, verify_ssl=tls, raise_on_unexpected_status=True) as client:
        tenant = create_tenant_object.sync_detailed(client=client, body=ConfigTenant(name="generated"))
        app = create_app_object.sync_detailed(client=client, body=ConfigApp(tenant="generated", name="web"))
        if (tenant.status_code, app.status_code) != (201, 201):
            sys.exit(f"the tenant and the app were not created: {tenant.parsed}, {app.parsed}")
        request = CreateKeyRequest(name="generated", tenant="generated", app="web", budget=KeyBudget(limit="5"))
        issued = mint_key.sync(client=client, body=request)
    if not isinstance(issued, IssuedKey):
        sys.exit(f"no key was minted: {issued}")
    print(issued.secret)


if __name__ == "__main__":
    main()
