//! Admin handlers for the currency in which spend is shown. No price, budget or receipt depends on it.

use axum::Extension;
use axum::extract::State;
use base::{NanoUsd, WallMs};
use central_api::{self as api, routes};
use central_core::Command;
use central_core::access::Permission;
use central_core::events::{DisplayCurrency, EventCommand};
use settings::decimal;

use super::http::error::AdminError;
use super::http::extract::JsonBody;
use super::http::routes::RouteTable;
use super::members::audit;
use super::{Actor, ActorExtension, AdminState, ApiResult, Json, SharedState};

pub(super) fn routes(table: &mut RouteTable) {
    table.add(routes::GET_CURRENCY, get, Permission::ReadUsage);
    table.add(routes::SET_CURRENCY, set, Permission::CorrectLedger);
    table.add(routes::CLEAR_CURRENCY, clear, Permission::CorrectLedger);
}

/// The currency as the API shows it.
pub(super) fn row(currency: &DisplayCurrency) -> api::Currency {
    let per_usd = decimal::text(NanoUsd(currency.nanos_per_usd));
    api::Currency { code: currency.code.clone(), per_usd, set_at: currency.set_at }
}

/// Needs no majority, so that a console can show amounts during an outage.
async fn get(State(admin): SharedState) -> ApiResult<api::CurrencyResponse> {
    if admin.overview.sessions.has_quorum() {
        admin.consensus.read_index().await?;
    }
    let currency = admin.consensus.read(|state| state.events().currency.as_ref().map(row));
    Ok(Json(api::CurrencyResponse { currency }))
}

async fn set(
    State(admin): SharedState,
    Extension(by): ActorExtension,
    JsonBody(request): JsonBody<api::CurrencyRequest>,
) -> ApiResult<api::CurrencyResponse> {
    let currency = parse(request, admin.consensus.wall())?;
    commit(&admin, &by, Some(currency)).await
}

async fn clear(State(admin): SharedState, Extension(by): ActorExtension) -> ApiResult<api::CurrencyResponse> {
    commit(&admin, &by, None).await
}

async fn commit(
    admin: &AdminState,
    by: &Actor,
    currency: Option<DisplayCurrency>,
) -> ApiResult<api::CurrencyResponse> {
    let shown = currency.as_ref().map(row);
    let command = Command::Events(Box::new(EventCommand::SetCurrency(currency)));
    let done = admin.consensus.propose(command).await.map_err(AdminError::from);
    audit(by, "set currency", shown.as_ref().map_or("USD", |shown| shown.code.as_str()), &done);
    done.map(|_reply| Json(api::CurrencyResponse { currency: shown }))
}

fn parse(request: api::CurrencyRequest, now: WallMs) -> Result<DisplayCurrency, AdminError> {
    let api::CurrencyRequest { code, per_usd } = request;
    if code.len() != 3 || !code.bytes().all(|letter| letter.is_ascii_uppercase()) {
        return Err(AdminError::unprocessable("code: must be three capital letters, such as EUR"));
    }
    if code == "USD" {
        return Err(AdminError::unprocessable("code: dollars need no rate; clear the currency instead"));
    }
    let rate = decimal::dollars(&per_usd).ok().filter(|rate| rate.0 > 0).ok_or_else(|| {
        AdminError::unprocessable(
            "per_usd: must be a positive decimal with at most nine places, such as 0.92",
        )
    })?;
    Ok(DisplayCurrency { code, nanos_per_usd: rate.0, set_at: now })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_exact_and_a_mistake_is_named_by_its_field() {
        let read = |code: &str, per_usd: &str| {
            let request = api::CurrencyRequest { code: code.to_owned(), per_usd: per_usd.to_owned() };
            parse(request, WallMs::default())
                .map(|currency| row(&currency).per_usd)
                .map_err(|no| no.message())
        };
        assert_eq!(read("EUR", "0.920").as_deref(), Ok("0.92"));
        assert_eq!(read("IDR", "16250.000000001").as_deref(), Ok("16250.000000001"));
        for code in ["", "eur", "EURO", "€", "USD"] {
            assert!(read(code, "1").unwrap_err().starts_with("code:"), "{code}");
        }
        for rate in ["", "0", "-1", "0,92", "NaN", "0.0000000001", "99999999999999999999"] {
            assert!(read("EUR", rate).unwrap_err().starts_with("per_usd:"), "{rate}");
        }
    }
}
