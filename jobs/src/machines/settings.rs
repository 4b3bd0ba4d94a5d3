//! The fleet's settings in words.

use crate::output::text::period;
use farshore_client::client::fleet::settings::Setting;
use farshore_core::retention::Policy;
use farshore_core::units::Bytes;

/// The value of a setting.
pub fn describe_setting(setting: &Setting) -> String {
    match setting {
        Setting::Survive(policy) => policy.map_or("default".into(), |policy| policy.to_string()),
        Setting::Retention(Some(text)) => {
            text.parse::<Policy>().map_or(text.clone(), |policy| policy.describe(&|tag| tag.to_string()))
        }
        Setting::Lock(Some(lock)) => format!("{}, {}", period(lock.for_ms), lock.mode.as_str()),
        Setting::Quota(Some(bytes)) | Setting::DailyQuota(Some(bytes)) => Bytes(*bytes).to_string(),
        Setting::Role(role) => role.to_string(),
        _ => "none".into(),
    }
}
