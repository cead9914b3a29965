//! The routes of values and registers. They are never cached, so a read sees every earlier write.

use remuda::Uuid;
use remuda::view::{Register, Tier};
use schemars::JsonSchema;
use serde::Deserialize;

use super::inputs::Nothing;
use crate::call::Call;
use crate::problem::{Code, Result};
use crate::route::{Pace, Right, Route};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct NewValue {
    value: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Write {
    /// The register's address.
    addr: u64,
    /// At most 64 KiB.
    value: String,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Replica {
    /// The storage node. The default is the one on the server's machine.
    node: Option<Uuid>,
}

pub(super) fn routes() -> Vec<Route> {
    let routes = [
        Route::new("GET /api/v1/kv/{*key}", "Read a key", |call, Nothing {}| {
            let key: String = call.part("key")?;
            call.cluster()
                .value(&key)?
                .ok_or_else(|| Code::NotFound.because(format!("there is no key {key:?}")))
        }),
        Route::new("PUT /api/v1/kv/{*key}", "Set a key", |call, NewValue { value }| {
            Ok(call.cluster().set_value(&call.part::<String>("key")?, value)?)
        }),
        Route::new("DELETE /api/v1/kv/{*key}", "Remove a key", |call, Nothing {}| {
            Ok(call.cluster().remove_value(&call.part::<String>("key")?)?)
        }),
        // A read may complete an earlier write.
        Route::new("GET /read/{addr}", "Read a register", |call, Nothing {}| {
            Ok(call.cluster().register(call.part("addr")?)?)
        })
        .needs(Right::Write),
        Route::new("POST /write", "Write a register", |call, Write { addr, value }| {
            Ok(call.cluster().set_register(addr, value)?)
        }),
        Route::new("GET /registers/{addr}", "Read one storage node's copy of a register", replica),
    ];
    routes.into_iter().map(|it| it.paced(Pace::Fresh)).collect()
}

fn replica(call: &Call, Replica { node }: Replica) -> Result<Register> {
    let address = call.part("addr")?;
    let local = || -> Result<Uuid> {
        let nodes = call.cluster().nodes()?;
        let machine = Some(node::machine::id("").to_uuid());
        let found = nodes.iter().find(|it| it.tier == Tier::Storage && it.machine == machine);
        let problem =
            Code::Invalid.because("this machine has no storage node").hint("add ?node=UUID");
        Ok(found.ok_or(problem)?.node)
    };
    Ok(call.cluster().register_copy(address, node.map_or_else(local, Ok)?)?)
}
