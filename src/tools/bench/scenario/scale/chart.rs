//! An SVG chart of memory and failover time by the number of pods.

use super::results::{Report, Rest};

const PANEL_WIDTH: f64 = 440.0;
/// The plot area within a panel.
const LEFT: f64 = 60.0;
const RIGHT: f64 = 410.0;
const TOP: f64 = 40.0;
const BOTTOM: f64 = 240.0;
const MAX_TICKS: f64 = 5.0;
/// From the Okabe-Ito palette, which readers with color vision deficiency can distinguish.
const COLORS: [&str; 3] = ["#0072b2", "#009e73", "#d55e00"];

struct Series {
    name: &'static str,
    /// Pods and value.
    points: Vec<(f64, f64)>,
}

pub(super) fn svg(report: &Report) -> String {
    let mut memory = Vec::new();
    let mut failover = Vec::new();
    for results in &report.systems {
        let sizes = results.sizes.iter().map(|size| (f64::from(size.pods), size.rest));
        let rests: Vec<(f64, Rest)> = results.nodes_only.map(|rest| (0.0, rest)).into_iter().chain(sizes).collect();
        let name = if results.system == "raftsman" { "leader" } else { "Kubernetes, all processes" };
        memory
            .push(Series { name, points: rests.iter().map(|(pods, rest)| (*pods, rest.leader.resident_mb)).collect() });
        let followers = rests.iter().filter_map(|(pods, rest)| Some((*pods, rest.follower?.resident_mb)));
        memory.push(Series { name: "follower", points: followers.collect() });

        let probes = || results.sizes.iter().filter_map(|size| Some((f64::from(size.pods), size.failover?.probe)));
        failover.extend([
            Series { name: "new pod running", points: probes().map(|(pods, probe)| (pods, probe.running)).collect() },
            Series { name: "new pod bound", points: probes().map(|(pods, probe)| (pods, probe.bound)).collect() },
            Series { name: "first write", points: probes().map(|(pods, probe)| (pods, probe.written)).collect() },
        ]);
    }

    let nodes = report.nodes;
    let width = 2.0 * PANEL_WIDTH;
    let memory = panel(0.0, &format!("Resident memory with {nodes} nodes, MB"), &memory);
    let failover = panel(PANEL_WIDTH, "After the leader is killed, seconds", &failover);
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {width} 340' font-family='sans-serif' font-size='12'>\n\
         <title>Memory and failover time by the number of pods</title>\n\
         <rect width='100%' height='100%' fill='white'/>\n{memory}{failover}</svg>\n"
    )
}

/// Empty if nothing was measured.
fn panel(offset: f64, title: &str, series: &[Series]) -> String {
    let series: Vec<&Series> = series.iter().filter(|series| !series.points.is_empty()).collect();
    if series.is_empty() {
        return String::new();
    }

    let points = || series.iter().flat_map(|series| series.points.iter().copied());
    let x_ticks = ticks(points().map(|(pods, _)| pods).fold(MAX_TICKS, f64::max));
    let y_ticks = ticks(points().map(|(_, value)| value).fold(0.01, f64::max));
    let x = |pods: f64| (LEFT + (RIGHT - LEFT) * pods / x_ticks.last().unwrap_or(&1.0)).round();
    let y = |value: f64| (BOTTOM - (BOTTOM - TOP) * value / y_ticks.last().unwrap_or(&1.0)).round();
    let text =
        |x: f64, y: f64, attributes: &str, text: &str| format!("<text x='{x}' y='{y}' {attributes}>{text}</text>");

    let mut elements = vec![
        text(LEFT, TOP - 18.0, "font-weight='bold'", title),
        text(RIGHT, BOTTOM + 36.0, "text-anchor='end'", "pods"),
    ];
    for tick in &x_ticks {
        elements.push(text(x(*tick), BOTTOM + 18.0, "text-anchor='middle'", &tick.to_string()));
    }
    for tick in &y_ticks {
        elements.push(format!("<path d='M{LEFT} {}H{RIGHT}' stroke='#ddd'/>", y(*tick)));
        elements.push(text(LEFT - 8.0, y(*tick) + 4.0, "text-anchor='end'", &tick.to_string()));
    }

    for ((series, color), line) in series.iter().zip(COLORS).zip(0_u8..) {
        let mut path = String::new();
        for (pods, value) in &series.points {
            let x = x(*pods);
            let y = y(*value);
            path.push_str(&format!("{x},{y} "));
            elements.push(format!("<circle cx='{x}' cy='{y}' r='3' fill='{color}'/>"));
        }
        elements.push(format!("<polyline points='{path}' fill='none' stroke='{color}' stroke-width='2'/>"));
        elements.push(text(LEFT, BOTTOM + 48.0 + 16.0 * f64::from(line), &format!("fill='{color}'"), series.name));
    }

    format!("<g transform='translate({offset})'>\n{}\n</g>\n", elements.join("\n"))
}

/// Round values from zero to at least `max`, which is positive.
fn ticks(max: f64) -> Vec<f64> {
    let magnitude = 10_f64.powf((max / MAX_TICKS).log10().floor());
    let steps = [1.0, 2.0, 5.0].map(|factor| factor * magnitude);
    let step = steps.into_iter().find(|step| step * MAX_TICKS >= max).unwrap_or(10.0 * magnitude);
    // Rounding avoids labels such as 0.6000000000000001.
    (0..=(max / step).ceil() as u32).map(|index| (f64::from(index) * step * 1e6).round() / 1e6).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_cover_the_maximum() {
        assert_eq!(ticks(150_000.0), [0.0, 50_000.0, 100_000.0, 150_000.0]);
        assert_eq!(ticks(0.73), [0.0, 0.2, 0.4, 0.6, 0.8]);
    }

    #[test]
    fn panel_scales_points_and_omits_empty_series() {
        let series =
            [Series { name: "a", points: vec![(0.0, 0.0), (150.0, 20.0)] }, Series { name: "b", points: vec![] }];
        let svg = panel(0.0, "title", &series);
        assert!(svg.contains("points='60,240 410,40 '") && !svg.contains(">b<"), "{svg}");
        assert_eq!(panel(0.0, "title", &series[1..]), "");
    }
}
