// Where the map puts regions, links and labels, in CSS pixels. Traffic has no part in it, so nothing moves while figures change.
import { geoNaturalEarth1 } from "../../vendor.js";

/**
 * @typedef {{x: number, y: number}} Point
 * @typedef {Point & {width: number, height: number}} Box
 * @typedef {{name: string, coordinates?: Api.LiveCoordinates | null}} Place
 * @typedef {{from: Point, control: Point, to: Point}} Curve
 * @typedef {ReturnType<typeof layOut>} Layout
 */

const NARROW_WIDTH = 640;
const PROVIDER_COLUMN = 184;
/** The view is never closer than this many degrees of longitude. */
const MIN_SPAN = 100;
/** The latitude above which the map shows nothing unless a region needs it. */
const NORTH = 76;

/** @param {Point} a @param {Point} b */
const distance = (a, b) => Math.hypot(a.x - b.x, a.y - b.y);
/** @param {number} value @param {number} least @param {number} most */
const clamp = (value, least, most) => Math.min(Math.max(value, least), most);
/** @template T @param {T[]} options @param {(option: T) => number} cost */
const cheapest = (options, cost) => options.map((option) => ({ option, cost: cost(option) })).reduce((best, next) => (next.cost < best.cost ? next : best)).option;
/** @param {string} a @param {string} b */
export const pairKey = (a, b) => (a < b ? `${a} ${b}` : `${b} ${a}`);

/** The longitude opposite the widest gap between regions, so that no link crosses the map's edge. @param {number[]} longitudes */
function centralMeridian(longitudes) {
  const sorted = longitudes.toSorted((a, b) => a - b);
  const gaps = sorted.map((start, index) => ({ start, size: (sorted[index + 1] ?? sorted[0] + 360) - start }));
  // Between gaps of a similar size, the one across the Pacific gives the familiar map.
  const widest = cheapest(gaps, (gap) => -gap.size - (gap === gaps.at(-1) ? 45 : 0));
  return ((widest.start + widest.size / 2) % 360) - 180;
}

/** @param {[number, number][]} positions Longitudes and latitudes. @param {Box} box */
function fitProjection(positions, box) {
  const meridian = centralMeridian(positions.map(([longitude]) => longitude));
  const projection = geoNaturalEarth1().rotate([-meridian, 0]).scale(1).translate([0, 0]);
  /** @param {[number, number]} position */
  const project = (position) => projection(position) ?? [0, 0];
  const [xs, ys] = [0, 1].map((axis) => positions.map((position) => project(position)[axis]));
  const [left, right, top, bottom] = [Math.min(...xs), Math.max(...xs), Math.min(...ys), Math.max(...ys)];
  const scale = Math.min(box.width / Math.max(right - left, (MIN_SPAN * Math.PI) / 180), box.height / Math.max(bottom - top, 0.01));
  const centred = box.y + box.height / 2 - (scale * (top + bottom)) / 2;
  const y = Math.max(Math.min(centred, -scale * project([meridian, NORTH])[1]), box.y - scale * top);
  return projection.scale(scale).translate([box.x + box.width / 2 - (scale * (left + right)) / 2, y]);
}

/** Moves points apart until their discs do not overlap. @param {Point[]} points @param {number} gap @param {Box} box */
function separate(points, gap, box) {
  for (let round = 0; round < 40; round++) {
    points.forEach((a, index) => {
      for (const b of points.slice(index + 1).filter((other) => distance(a, other) < gap)) {
        const angle = distance(a, b) < 1 ? index * 2.4 : Math.atan2(b.y - a.y, b.x - a.x);
        const push = (gap - distance(a, b)) / 2;
        [a.x, a.y, b.x, b.y] = [a.x - Math.cos(angle) * push, a.y - Math.sin(angle) * push, b.x + Math.cos(angle) * push, b.y + Math.sin(angle) * push];
      }
      [a.x, a.y] = [clamp(a.x, box.x, box.x + box.width), clamp(a.y, box.y, box.y + box.height)];
    });
  }
}

/** Regions without coordinates form a ring if none has any, and otherwise a row at the bottom. @param {Place[]} places @param {Box} box */
function placeRegions(places, box) {
  /** @param {Place} place @returns {[number, number][]} */
  const position = ({ coordinates }) => (coordinates ? [[coordinates.longitude, coordinates.latitude]] : []);
  const unplaced = places.filter((place) => !place.coordinates);
  const projection = unplaced.length < places.length ? fitProjection(places.flatMap(position), box) : null;
  const points = places.map((place) => {
    const [x, y] = (place.coordinates && projection?.(position(place)[0])) || [];
    if (x !== undefined && y !== undefined) return { x, y };
    const turn = (unplaced.indexOf(place) + 0.5) / unplaced.length;
    if (projection) return { x: box.x + box.width * turn, y: box.y + box.height };
    const reach = places.length > 1 ? 0.42 : 0;
    return { x: box.x + box.width * (0.5 - reach * Math.sin(2 * Math.PI * turn)), y: box.y + box.height * (0.5 + reach * Math.cos(2 * Math.PI * turn)) };
  });
  return { projection, points };
}

/** The point of a curve at `t`, from 0 to 1. @param {Curve} curve @param {number} t */
export function along({ from, control, to }, t) {
  /** @param {"x" | "y"} axis */
  const mix = (axis) => (1 - t) ** 2 * from[axis] + 2 * t * (1 - t) * control[axis] + t ** 2 * to[axis];
  return { x: mix("x"), y: mix("y") };
}

/** @param {Curve} curve */
const samples = (curve) => Array.from({ length: 25 }, (_sample, index) => along(curve, index / 24));

/** Moves the middle of a curve to the left of its direction. @param {Curve} curve @param {number} pixels @returns {Curve} */
export function shift({ from, control, to }, pixels) {
  const factor = (2 * pixels) / (distance(from, to) || 1);
  return { from, to, control: { x: control.x + (to.y - from.y) * factor, y: control.y - (to.x - from.x) * factor } };
}

/** A shallow curve that keeps clear of other regions and stays in the picture. @param {Point} a @param {Point} b @param {Point[]} points @param {number} clearance @param {number} height */
function link(a, b, points, clearance, height) {
  const [from, to] = a.x < b.x ? [a, b] : [b, a];
  const straight = { from, to, control: { x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 } };
  const others = points.filter((point) => point !== a && point !== b);
  const curves = [0.11, -0.07, -0.04, -0.13, 0.17].map((bend) => shift(straight, bend * distance(a, b)));
  /** @param {Point} point */
  const cost = (point) => others.reduce((sum, other) => sum + Math.max(0, clearance - distance(point, other)), Math.max(0, 20 - point.y, point.y - height + 20));
  return cheapest(curves, (curve) => samples(curve).reduce((sum, point) => sum + cost(point), 0));
}

/** The area that two boxes share. @param {Box} a @param {Box} b */
function overlap(a, b) {
  const width = Math.min(a.x + a.width, b.x + b.width) - Math.max(a.x, b.x);
  return Math.max(0, width) * Math.max(0, Math.min(a.y + a.height, b.y + b.height) - Math.max(a.y, b.y));
}

/** @param {Point} point @param {number} radius @returns {Box} */
const around = ({ x, y }, radius) => ({ x: x - radius, y: y - radius, width: 2 * radius, height: 2 * radius });

/**
 * Puts each label at the side of its disc where it covers least.
 * @param {Point[]} points @param {Curve[]} curves @param {number} radius @param {Box} frame @param {{width: number, height: number}} size @param {Box[]} reserved
 */
function placeLabels(points, curves, radius, frame, size, reserved) {
  const taken = [...reserved, ...points.map((point) => around(point, radius))];
  const lines = curves.flatMap(samples).map((point) => around(point, 6));
  const sides = [[0, -1], [0, 1], [-1, 0], [1, 0], [-0.8, -0.9], [0.8, -0.9], [-0.8, 0.9], [0.8, 0.9]];
  return points.map(({ x, y }) => {
    const boxes = sides.map(([dx, dy]) => ({
      ...size,
      x: clamp(x + dx * (radius + 4 + size.width / 2) - size.width / 2, frame.x, frame.x + frame.width - size.width),
      y: clamp(y + dy * (radius + 4 + size.height / 2) - size.height / 2, frame.y, frame.y + frame.height - size.height),
    }));
    /** @param {Box} box @param {Box[]} others */
    const covered = (box, others) => others.reduce((sum, other) => sum + overlap(box, other), 0);
    const best = cheapest(boxes, (box) => 10 * covered(box, taken) + 3 * covered(box, lines) + 12 * boxes.indexOf(box));
    taken.push(best);
    return best;
  });
}

/** A column at the right, or a row at the bottom of a narrow map. @param {number} count @param {number} width @param {number} height @returns {Box[]} */
function placeProviders(count, width, height) {
  const narrow = width < NARROW_WIDTH;
  const shown = Math.min(count, narrow ? 3 : Math.floor((height - 64) / 52));
  const slot = (width - 8) / Math.max(shown, 2);
  return Array.from({ length: shown }, (_box, index) =>
    narrow
      ? { x: 8 + index * slot, y: height - 52, width: slot - 8, height: 44 }
      : { x: width - PROVIDER_COLUMN + 12, y: height - 8 - 52 * (shown - index), width: PROVIDER_COLUMN - 28, height: 44 },
  );
}

/** @param {Place[]} places @param {number} providerCount @param {number} width @param {number} height */
export function layOut(places, providerCount, width, height) {
  const narrow = width < NARROW_WIDTH;
  const radius = narrow ? 17 : places.length > 6 ? 23 : 31;
  const providers = placeProviders(providerCount, width, height);
  const [right, bottom] = !providers.length ? [0, 0] : narrow ? [0, 56] : [PROVIDER_COLUMN - 24, 0];
  const frame = { x: 6, y: 6, width: width - right - 12, height: height - bottom - 12 };
  const [sideways, above, below] = narrow ? [34, 74, 44] : [118, 98, 62];
  const box = { x: frame.x + sideways, y: frame.y + above, width: frame.width - 2 * sideways, height: frame.height - above - below };
  const { projection, points } = placeRegions(places, box);
  separate(points, 2 * radius + 6, box);
  /** @type {Map<string, Curve>} */
  const curves = new Map();
  points.forEach((a, i) => points.slice(0, i).forEach((b, j) => curves.set(pairKey(places[i].name, places[j].name), link(a, b, points, radius * 1.5, height))));
  // Requests to providers meet at a junction, so that there is one line for each region and one for each provider.
  const middle = providers.reduce((sum, one) => sum + one.y + one.height / 2, 0) / (providers.length || 1);
  const junction = narrow ? { x: width / 2, y: height - 84 } : { x: width - PROVIDER_COLUMN - 64, y: middle };
  const trunks = points.map((from) => ({ from, to: junction, control: narrow ? { x: junction.x, y: from.y * 0.4 + junction.y * 0.6 } : { x: from.x + (junction.x - from.x) * 0.12, y: junction.y } }));
  const legend = narrow ? [] : [{ x: 0, y: height - 44, width: 520, height: 44 }];
  const size = narrow ? { width: 98, height: 38 } : { width: 144, height: 48 };
  const labels = placeLabels(points, [...curves.values(), ...(providers.length ? trunks : [])], radius, frame, size, legend);
  const regions = new Map(places.map(({ name }, index) => [name, { centre: points[index], label: labels[index], trunk: trunks[index] }]));
  return { width, height, narrow, radius, projection, regions, curves, providers, junction };
}
