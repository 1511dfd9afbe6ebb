//! Draws line charts as self-contained SVG.

use std::fmt::Write;

const WIDTH/*>CHART_WIDTH*/: f64 = 860.0;
const HEIGHT/*>CHART_HEIGHT*/: f64 = 340.0;
const LEFT/*>MARGIN_LEFT*/: f64 = 70.0;
/// The space to the right of the plot, which holds the legend.
const RIGHT/*>MARGIN_RIGHT*/: f64 = 130.0;
const TOP/*>MARGIN_TOP*/: f64 = 30.0;
const BOTTOM/*>MARGIN_BOTTOM*/: f64 = 50.0;
const LEGEND_LINE_HEIGHT: f64 = 18.0;
/// The number of points up to which a line also gets a marker at each point.
const MARKED_POINTS_MAX: usize = 40;
/// The colours of the series. Readers with red-green colour blindness can distinguish them too.
const COLOURS: [&str; 6] = [
    "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00", "#56b4e9",
];

/// The mapping from a value to its position along an axis.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Scale/*>AxisScale*/ {
    Linear,
    Log,
    /// A scale for quantiles, on which 0, 0.9, 0.99 and so on are equally far apart.
    Percentile,
}

/// The title and scale of a chart's axis.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    pub title: String,
    pub scale: Scale,
}

/// A named sequence of points, drawn in one colour.
#[derive(Clone, Debug)]
pub(crate) struct Series {
    pub name: String,
    pub points: Vec<Point>,
    /// Whether a line connects the points. Otherwise only their markers are drawn.
    pub joined: bool,
}

/// A point of a series, in the units of the axes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Point/*>DataPoint*/ {
    pub x: f64,
    pub y: f64,
    /// Whether the point has too few samples or comes from an invalid run. It is then drawn hollow,
    /// with a dashed line.
    pub weak/*>uncertain*/: bool,
}

/// A line chart with two axes and any number of series.
#[derive(Clone, Debug)]
pub(crate) struct Chart {
    pub title: String,
    pub x: Axis,
    pub y: Axis,
    pub series: Vec<Series>,
}

impl Scale {
    /// Returns the position of `value` along the axis, before conversion to SVG coordinates.
    fn place/*>position*/(self, value: f64) -> f64 {
        match self {
            Self::Linear => value,
            Self::Log => value.max(1e-9).log10(),
            Self::Percentile => -(1.0 - value).max(1e-9).log10(),
        }
    }

    /// Returns the position and label of each tick between the axis positions `low` and `high`.
    fn ticks(self, low: f64, high: f64) -> Vec<(f64, String)> {
        match self {
            Self::Linear => {
                // Choose the smallest round step that divides the axis into at most five parts.
                let step_min = (high - low).max(1e-9) / 5.0;
                let power = 10f64.powf(step_min.log10().floor());
                let steps = [1.0, 2.0, 5.0, 10.0].map(|n| n * power);
                let step = steps.into_iter().find(|step| *step >= step_min);
                let step = step.unwrap_or(step_min);
                let first = (low / step).ceil() as i64;
                let last = (high / step).floor() as i64;
                let values = (first..=last).map(|n| n as f64 * step);
                values.map(|value| (value, number(value))).collect()
            }
            Self::Log => {
                let decades = low.floor() as i32..=high.ceil() as i32;
                let marks = decades.flat_map(|n| [1.0, 2.0, 5.0].map(|m| m * 10f64.powi(n)));
                let inside = marks.filter(|m| (low..=high).contains(&m.log10()));
                inside.map(|value| (value.log10(), number(value))).collect()
            }
            Self::Percentile => {
                let nines = 0..=high.floor() as i32;
                let tick = |n: i32| match n {
                    0 => (0.0, "0 %".to_owned()),
                    1 => (1.0, "90 %".to_owned()),
                    2 => (2.0, "99 %".to_owned()),
                    n => {
                        let digits = usize::try_from(n - 2).unwrap_or(0);
                        (f64::from(n), format!("99.{} %", "9".repeat(digits)))
                    }
                };
                nines.map(tick).collect()
            }
        }
    }
}

/// Formats a tick's label, with the suffix `k` or `M` for large values.
fn number/*>format_tick*/(value: f64) -> String {
    match value.abs() {
        v if v >= 1e6 => format!("{} M", trimmed(value / 1e6)),
        v if v >= 1e4 => format!("{} k", trimmed(value / 1e3)),
        _ => trimmed(value),
    }
}

/// Formats `value` with up to three decimal places and no trailing zeros.
fn trimmed/*>format_decimal*/(value: f64) -> String {
    let text = format!("{value:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Returns the lowest and highest position of an axis that shows `values` with a small margin.
fn range/*>axis_range*/(scale: Scale, values: impl Iterator<Item = f64>) -> (f64, f64) {
    let positions = values.map(|value| scale.place(value));
    let (low, high) = positions.fold((f64::MAX, f64::MIN), |(low, high), position| {
        (low.min(position), high.max(position))
    });
    // There are no values.
    if low > high {
        return (0.0, 1.0);
    }
    let low = match scale {
        Scale::Linear | Scale::Percentile => low.min(0.0),
        Scale::Log => low - 0.05,
    };
    let high = high + (high - low) * 0.03;
    if high - low < 1e-6 {
        return (low, low + 1.0);
    }
    (low, high)
}

impl Chart {
    /// Renders the chart and its legend as an `<svg>` element.
    pub(crate) fn svg/*>to_svg*/(&self) -> String {
        let points = || self.series.iter().flat_map(|series| series.points.iter());
        let x_range = range(self.x.scale, points().map(|point| point.x));
        let y_range = range(self.y.scale, points().map(|point| point.y));
        let area = Frame { xs: x_range, ys: y_range };
        let mut out = format!(
            "<svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{}\">\n",
            escape(&self.title)
        );
        self.draw_axes(&area, &mut out);
        for (index, series) in self.series.iter().enumerate() {
            let colour = COLOURS[index % COLOURS.len()];
            self.draw_series(series, colour, &area, &mut out);
            let y = TOP + 14.0 + LEGEND_LINE_HEIGHT * index as f64;
            let x = WIDTH - RIGHT + 10.0;
            tag(
                &mut out,
                &format!(
                    "<text x=\"{x:.0}\" y=\"{y:.0}\" fill=\"{colour}\">{}</text>",
                    escape(&series.name)
                ),
            );
        }
        out + "</svg>\n"
    }

    /// Appends the grid, the tick labels and the titles to `out`.
    fn draw_axes(&self, area: &Frame, out: &mut String) {
        let bottom = HEIGHT - BOTTOM;
        let right = WIDTH - RIGHT;
        for (position, label) in self.x.scale.ticks(area.xs.0, area.xs.1) {
            let x = area.x(position);
            tag(
                out,
                &format!(
                    "<path class=\"grid\" d=\"M{x:.1} {TOP}V{bottom}\"/>\
                     <text class=\"x\" x=\"{x:.1}\" y=\"{:.1}\">{label}</text>",
                    bottom + 16.0
                ),
            );
        }
        for (position, label) in self.y.scale.ticks(area.ys.0, area.ys.1) {
            let y = area.y(position);
            tag(
                out,
                &format!(
                    "<path class=\"grid\" d=\"M{LEFT} {y:.1}H{right}\"/>\
                     <text class=\"y\" x=\"{:.1}\" y=\"{:.1}\">{label}</text>",
                    LEFT - 6.0,
                    y + 4.0
                ),
            );
        }
        let middle = (LEFT + right) / 2.0;
        let below = HEIGHT - 10.0;
        tag(
            out,
            &format!(
                "<text class=\"title\" x=\"{LEFT}\" y=\"18\">{}</text>\
                 <text class=\"x\" x=\"{middle}\" y=\"{below}\">{}</text>\
                 <text class=\"y\" x=\"{:.0}\" y=\"18\">{}</text>",
                escape(&self.title),
                escape(&self.x.title),
                LEFT - 6.0,
                escape(&self.y.title)
            ),
        );
    }

    /// Appends the line and the markers of `series` to `out`.
    fn draw_series(&self, series: &Series, colour: &str, area: &Frame, out: &mut String) {
        let coordinates = |point: &Point| {
            let x = area.x(self.x.scale.place(point.x));
            (x, area.y(self.y.scale.place(point.y)))
        };
        if series.joined {
            for uncertain in [false, true] {
                let path = path(series, uncertain, coordinates);
                let dash = if uncertain {
                    " stroke-dasharray=\"4 4\""
                } else {
                    ""
                };
                tag(
                    out,
                    &format!("<path class=\"line\" stroke=\"{colour}\"{dash} d=\"{path}\"/>"),
                );
            }
        }
        if !series.joined || series.points.len() <= MARKED_POINTS_MAX {
            for point in &series.points {
                let (x, y) = coordinates(point);
                let fill = if point.weak { "white" } else { colour };
                tag(
                    out,
                    &format!(
                        "<circle cx=\"{x:.1}\" cy=\"{y:.1}\" r=\"2.5\" stroke=\"{colour}\" \
                         fill=\"{fill}\"/>"
                    ),
                );
            }
        }
    }
}

/// Returns the SVG path of either the uncertain segments of a line, or the others. A segment is
/// uncertain if its later point is.
fn path/*>path_data*/(series: &Series, uncertain: bool, coordinates: impl Fn(&Point) -> (f64, f64)) -> String {
    let mut path = String::new();
    let mut pen = None;
    for pair in series.points.windows(2) {
        let [from, to] = pair else { continue };
        if to.weak != uncertain {
            continue;
        }
        let (x0, y0) = coordinates(from);
        let (x, y) = coordinates(to);
        if pen != Some((x0, y0)) {
            tag(&mut path, &format!("M{x0:.1} {y0:.1}"));
        }
        tag(&mut path, &format!("L{x:.1} {y:.1}"));
        pen = Some((x, y));
    }
    path.replace('\n', "")
}

/// Maps positions along the axes to SVG coordinates.
struct Frame/*>PlotArea*/ {
    /// The axis positions at the left and the right edge.
    xs/*>x_range*/: (f64, f64),
    /// The axis positions at the bottom and the top edge.
    ys/*>y_range*/: (f64, f64),
}

impl Frame {
    /// Returns the SVG coordinate of a position along the x axis.
    fn x(&self, position: f64) -> f64 {
        let fraction = (position - self.xs.0) / (self.xs.1 - self.xs.0);
        LEFT + fraction * (WIDTH - LEFT - RIGHT)
    }

    /// Returns the SVG coordinate of a position along the y axis.
    fn y(&self, position: f64) -> f64 {
        let fraction = (position - self.ys.0) / (self.ys.1 - self.ys.0);
        HEIGHT - BOTTOM - fraction * (HEIGHT - TOP - BOTTOM)
    }
}

fn tag/*>push_line*/(out: &mut String, text: &str) {
    // Writing to a string cannot fail.
    let _ = writeln!(out, "{text}");
}

pub(crate) fn escape/*>escape_html*/(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn points_stand_where_their_scales_say/*>points_are_placed_according_to_their_scales*/() {
        let point = |x, y| Point { x, y, weak: false };
        let chart = Chart {
            title: "a < b".to_owned(),
            x: Axis {
                title: "percentile".to_owned(),
                scale: Scale::Percentile,
            },
            y: Axis {
                title: "ms".to_owned(),
                scale: Scale::Log,
            },
            series: vec![Series {
                name: "one".to_owned(),
                points: vec![point(0.0, 1.0), point(0.9, 10.0), point(0.99, 100.0)],
                joined: true,
            }],
        };
        let svg = chart.svg();
        assert!(
            svg.contains("a &lt; b") && svg.contains("99 %") && svg.contains(">50<"),
            "{svg}"
        );
        let circles = svg.lines().filter_map(|line| {
            let rest = line.strip_prefix("<circle cx=\"")?;
            rest.split('"').next()?.parse::<f64>().ok()
        });
        let xs: Vec<f64> = circles.collect();
        // Each nine is as wide as the one before.
        assert_eq!(xs.len(), 3);
        assert!((xs[2] - xs[1] - (xs[1] - xs[0])).abs() < 0.2, "{xs:?}");
    }

    #[test]
    fn ticks_are_round_numbers() {
        let labels = |scale: Scale, low, high| {
            let ticks = scale.ticks(low, high).into_iter();
            ticks.map(|(_, label)| label).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(labels(Scale::Linear, 0.0, 10.0), "0 2 4 6 8 10");
        assert_eq!(
            labels(Scale::Linear, 0.0, 45_000.0),
            "0 10 k 20 k 30 k 40 k"
        );
        assert_eq!(labels(Scale::Log, -1.1, 1.0), "0.1 0.2 0.5 1 2 5 10");
        assert_eq!(
            labels(Scale::Percentile, 0.0, 4.2),
            "0 % 90 % 99 % 99.9 % 99.99 %"
        );
    }
}
