//! Kubernetes resource quantities, such as `1Gi` and `500m`.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

/// All suffixes and their factors.
const SUFFIXES: [(&str, f64); 15] = [
    ("Ki", 1024.0),
    ("Mi", 1_048_576.0),
    ("Gi", 1_073_741_824.0),
    ("Ti", 1_099_511_627_776.0),
    ("Pi", 1_125_899_906_842_624.0),
    ("Ei", 1_152_921_504_606_846_976.0),
    ("n", 1e-9),
    ("u", 1e-6),
    ("m", 1e-3),
    ("k", 1e3),
    ("M", 1e6),
    ("G", 1e9),
    ("T", 1e12),
    ("P", 1e15),
    ("E", 1e18),
];

/// The amount as a number; `None` if the text is not an amount.
pub fn value(quantity: &Quantity) -> Option<f64> {
    let text = quantity.0.trim();
    let scaled = |(suffix, factor): &(&str, f64)| Some(text.strip_suffix(suffix)?.parse::<f64>().ok()? * factor);
    text.parse().ok().or_else(|| SUFFIXES.iter().find_map(scaled))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_amounts_have_equal_values_however_they_are_written() {
        let of = |text: &str| value(&Quantity(text.into()));
        assert_eq!(of("1024Mi"), of("1Gi"));
        assert_eq!(of("500m"), of("0.5"));
        assert_eq!(of("1e3"), of("1k"));
        assert!(of("1G") < of("1Gi"));
        assert_eq!(of("much"), None);
    }
}
