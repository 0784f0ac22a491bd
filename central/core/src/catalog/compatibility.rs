//! Checks that a model's operations, dialect, mapping, schema and transports are compatible.

use wire::catalog::mapping::{MappedFraming, PayloadEncoding};
use wire::catalog::{Auth, Dialect, Mapping, Model, Operation, Provider, RequestOverrides, Transport};

/// A field and its error message.
type FieldProblem = (String, String);

/// Whether the rule is violated, the field, and the error message.
type Rule = (bool, &'static str, &'static str);

pub(super) fn problems(model: &Model, provider: Option<&Provider>) -> Vec<FieldProblem> {
    let dialect = model.dialect.as_str();
    let is_mapped = |one: Operation| one.takes_audio() && model.policy.inference.tensors.is_some();
    let unsupported =
        model.operations.iter().filter(|one| !model.dialect.supports(**one) && !is_mapped(**one));
    let mut problems: Vec<_> = unsupported
        .map(|one| {
            let can_map = one.takes_audio() && model.dialect.supports(Operation::Infer);
            let one = one.as_str();
            let or_map = if can_map { ", or add `tensors`" } else { "" };
            ("operations".to_owned(), format!("`dialect: {dialect}` has no {one}; leave `{one}` out{or_map}"))
        })
        .collect();
    problems.extend(violated(model_rules(model)).chain(violated(mapping_rules(model, provider))));
    problems.extend(violated(client_credential_rules(model, provider)));
    problems.extend(violated(registration_rules(model)));
    problems.extend(super::inference::problems(model));
    for (at, replica) in model.replicas.iter().enumerate() {
        problems.extend(upstream_problems(
            model,
            format!("replicas[{at}].url"),
            &replica.url,
            &model.request,
        ));
    }
    if let Some(provider) = provider {
        problems.extend(upstream_problems(
            model,
            "provider".to_owned(),
            &provider.base_url,
            &model.request.merged_over(&provider.request),
        ));
    }
    problems.dedup();
    problems
}

fn violated<const N: usize>(rules: [Rule; N]) -> impl Iterator<Item = FieldProblem> {
    rules
        .into_iter()
        .filter(|(violated, ..)| *violated)
        .map(|(_broken, field, message)| (field.to_owned(), message.to_owned()))
}

fn model_rules(model: &Model) -> [Rule; 4] {
    let schema = &model.schema;
    let infers = model.operations.contains(&Operation::Infer);
    let by_token =
        model.price.iter().flat_map(|price| &price.versions).any(|price| !price.is_free_by_token());
    let transcribes = model.operations.iter().any(|one| one.takes_audio());
    let maps_tensors = model.policy.inference.tensors.is_some();
    // The edge measures each recording that it maps to tensors.
    let measures = maps_tensors && schema.wav.is_some();
    [
        (
            model.dialect == Dialect::Anthropic
                && model.operations.contains(&Operation::Chat)
                && model.output_cap.is_none(),
            "output_cap",
            "is required with `dialect: anthropic`, whose API needs an output limit in every request; set it to the model's maximum output tokens",
        ),
        (
            (transcribes || measures)
                && by_token
                && model.audio.is_none_or(|audio| {
                    audio.tokens_per_s.is_none()
                        || (audio.least_kbps.is_none() && audio.most_tokens.is_none() && !measures)
                }),
            "audio",
            "needs `tokens_per_s` when audio is priced per token; use 1 for a price per second. Compressed audio also needs `least_kbps` or `most_tokens`",
        ),
        (
            infers && by_token && !measures,
            "price",
            "counts tokens, but tensor requests have none; set `input: 0` and a `call` or `second` rate",
        ),
        (
            if infers || maps_tensors {
                schema.request.is_some()
                    || schema.response.is_some()
                    || (schema.wav.is_some() && !maps_tensors)
            } else {
                !schema.inputs.is_empty() || !schema.outputs.is_empty()
            },
            "schema",
            "takes `inputs` and `outputs` for `infer`, and `request`, `response` and `wav` for other operations; leave the rest out",
        ),
    ]
}

fn registration_rules(model: &Model) -> [Rule; 2] {
    let registers = model.policy.registration.is_some();
    [
        (
            registers && model.serving.placement.is_some(),
            "registration",
            "cannot be combined with `serving.placement`, which starts the replicas itself; leave one out",
        ),
        (
            registers && model.name.is_pattern(),
            "registration",
            "needs a model with a full name, which the probe requests; leave it out of a wildcard",
        ),
    ]
}

fn client_credential_rules(model: &Model, provider: Option<&Provider>) -> [Rule; 2] {
    let applies = provider.is_some_and(|of| of.auth.is_client());
    let has_servers = !model.replicas.is_empty()
        || model.serving.placement.is_some()
        || model.policy.registration.is_some();
    [
        (
            applies && has_servers,
            "provider",
            "takes clients' own credentials, so no budget would pay for the model's replicas; put those in a separate model",
        ),
        (
            applies && model.dialect == Dialect::Mcp,
            "provider",
            "has `auth.scheme: client`, which does not apply to MCP servers; use `mcp.forward`",
        ),
    ]
}

fn mapping_rules(model: &Model, provider: Option<&Provider>) -> [Rule; 6] {
    let is_mapped = model.dialect == Dialect::Mapped;
    let has_mapping = model.mapping.is_some();
    let mut requests = provider.map(|of| &of.request).into_iter().chain([&*model.request]);
    let streams = model.mapping.as_ref().is_some_and(|mapping| mapping.stream.is_some());
    let raw_socket = provider
        .filter(|of| matches!(Transport::from_url(&of.base_url), Some((Transport::Tcp | Transport::Zmq, _))));
    [
        (
            has_mapping && requests.any(RequestOverrides::changes_body),
            "request",
            "changes the body, here or at its provider, which could override the output cap; define the body only in `mapping.call`",
        ),
        (is_mapped && !has_mapping, "mapping", "is required with `dialect: mapped`; describe the API"),
        (has_mapping && !is_mapped, "mapping", "only applies with `dialect: mapped`; set that dialect"),
        (
            has_mapping && model.operations.len() > 1,
            "operations",
            "a mapping describes one operation; define a separate model for each",
        ),
        (
            streams && model.operations.iter().any(|one| one.takes_audio() || *one == Operation::Embeddings),
            "mapping.stream",
            "only applies to `chat` and `speech`; leave it out",
        ),
        (
            raw_socket.is_some_and(|of| of.auth != Auth::Dialect || !of.keys.is_empty()),
            "provider",
            "has `auth` or `keys`, and tcp:// and zmq:// carry no credential; leave them out",
        ),
    ]
}

fn upstream_problems(
    model: &Model,
    field: String,
    url: &str,
    request: &RequestOverrides,
) -> Vec<FieldProblem> {
    let Some((transport, _tls)) = Transport::from_url(url) else { return Vec::new() };
    if !model.dialect.supports_transport(transport) {
        let dialect = model.dialect.as_str();
        let scheme = if model.dialect.is_grpc() { "grpc" } else { "http" };
        return vec![(
            field,
            format!("`dialect: {dialect}` needs a URL that begins with {scheme}:// or {scheme}s://"),
        )];
    }
    let Some((mapping, operation)) = model.mapping.as_ref().zip(model.operations.first()) else {
        return Vec::new();
    };
    let mut problems: Vec<_> = violated(transport_rules(mapping, transport)).collect();
    if transport.has_paths() && request.path(*operation, false).is_none() {
        let field = match operation {
            Operation::Chat | Operation::Embeddings => format!("request.{}_path", operation.as_str()),
            other => format!("request.paths.{}", other.as_str()),
        };
        problems.push((
            field,
            "is required with `dialect: mapped`; set the request path, such as /generate".to_owned(),
        ));
    }
    problems
}

fn transport_rules(mapping: &Mapping, transport: Transport) -> [Rule; 3] {
    let framing = mapping.stream.as_ref().map(|stream| stream.framing);
    let is_http = transport == Transport::Http;
    [
        (
            framing.is_some_and(|framing| (framing == MappedFraming::Messages) == is_http),
            "mapping.stream.framing",
            "must be `messages` over ws, tcp and grpc, and one of the others over http",
        ),
        (
            framing.is_some() && transport == Transport::Zmq,
            "mapping.stream",
            "a REQ socket gets one reply; leave it out",
        ),
        (
            mapping.encoding == PayloadEncoding::Msgpack
                && (transport == Transport::Grpc || (is_http && framing.is_some())),
            "mapping.encoding",
            "cannot be `msgpack` over grpc, nor for streams over http; leave it out",
        ),
    ]
}
