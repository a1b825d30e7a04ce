//! A command with an unknown field is not read, wherever the field lies.

use crate::ControlCommand;

#[test]
fn a_command_with_an_unknown_field_is_not_read() {
    let state = String::from_utf8(crate::ControlState::default().encode()).expect("JSON");
    let state = state.replace(r#""leases":{}"#, r#""leases":{"a":{@"holder":1,"epoch":2}}"#);
    let restore = format!(r#"{{"restore":{{"state":{state},"uuid":"","ingesters":[]}}}}"#);
    // The field is put in place of the `@`.
    for command in [
        r#"{"drain":{@"node":1,"draining":true}}"#,
        r#"{"release_lease":{"fence":{@"lease":"a","epoch":1}}}"#,
        r#"{"set_series_limits":{"limits":{@"overrides":{"any_key":1}}}}"#,
        r#"{"change_rules":{"change":{"delete":{@"namespace":{"name":"n"},"group":null}}}}"#,
        r#"{"change_rules":{"change":{"delete":{"namespace":{@"name":"n"},"group":null}}}}"#,
        &restore,
        &restore
            .replace('@', "")
            .replace(r#""ingesters":["#, r#""ingesters":[{@"node":1,"name":"","grpc_address":""}"#),
    ] {
        let decode = |field: &str| ControlCommand::decode(command.replace('@', field).as_bytes());
        decode("").expect(command);
        let error = decode(r#""until":5,"#).expect_err(command);
        assert!(error.to_string().contains("unknown field `until`"), "{error}");
    }
}
