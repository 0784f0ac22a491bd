# The mesh that wrote `bucket.tar.gz`. The secrets are made up.
tenants: [{name: acme}, {name: crashed}]
apps: [{tenant: acme, name: chat}, {tenant: crashed, name: chat}]
keys:
  - {name: acme, tenant: acme, app: chat, secret: sk-compat-acme-00000000000000000000}
  - {name: crashed, tenant: crashed, app: chat, secret: sk-compat-crashed-00000000000000000}
providers:
  - {name: vendor, base_url: "http://127.0.52.1:18200", credential: sk-compat-vendor-b, direct: [eu]}
models:
  - {name: hosted, provider: vendor, price: {input: 2.5, output: 10}, context: 8192, output_cap: 64}
