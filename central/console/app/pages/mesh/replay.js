// The last hour of the mesh, and the slider that replays it.
import { html, useEffect, useMemo, useRef, useState } from "../../vendor.js";
import { ApiError, api, fmt } from "../../lib.js";
import { Button, Sparkline, Status } from "../../ui.js";

const HOUR_MS = 3_600_000;
const POLL_MS = 10_000;
/** The time for which playback shows one point. */
const FRAME_MS = 400;

/** @typedef {{loaded: boolean, node?: string, step: number, points: Api.LivePoint[], marks: Api.LiveMark[], error?: ApiError}} History */

/** @param {History} old @param {Api.LiveSeries} series @returns {History} */
function merge(old, { at, node, step_ms, points, marks }) {
  /** @template {{at: number}} T @param {T[]} items @param {(item: T) => unknown} key */
  const recent = (items, key) => [...new Map(items.map((item) => [key(item), item])).values()].filter((item) => item.at > at - HOUR_MS).sort((a, b) => a.at - b.at);
  return {
    loaded: true,
    node,
    step: step_ms,
    points: recent([...old.points, ...points], (point) => point.at),
    marks: recent([...old.marks, ...marks], (mark) => `${mark.at} ${mark.kind} ${mark.subject}`),
  };
}

/** Loads the hour once, and then only what is new. */
export function useSeries() {
  const [history, setHistory] = useState(/** @type {History} */ ({ loaded: false, step: POLL_MS, points: [], marks: [] }));
  useEffect(() => {
    const abort = new AbortController();
    let [known, timer] = [history, 0];
    const load = async () => {
      try {
        /** @type {Api.LiveSeries} */
        const series = await api.get("/v1/live/series", { range: "hour", since: known.points.at(-1)?.at }, { signal: abort.signal });
        // Behind a load balancer another node may answer, whose marks repeat ours at slightly different times.
        known = merge(series.node === known.node ? known : { ...known, marks: known.marks.filter((mark) => mark.at <= (known.points.at(-1)?.at ?? 0)) }, series);
      } catch (error) {
        known = { ...known, error: ApiError.from(error) };
      }
      if (abort.signal.aborted) return;
      setHistory(known);
      timer = setTimeout(load, POLL_MS);
    };
    load();
    return () => (abort.abort(), clearTimeout(timer));
  }, []);
  return history;
}

/** The request rate of each step from the first point to the last; null where there is no point. @param {History} history */
function ratesByStep({ points, step }) {
  /** @type {(number | null)[]} */
  const rates = [];
  for (const point of points) rates[Math.round((point.at - points[0].at) / step)] = point.totals?.rate ?? null;
  return Array.from(rates, (rate) => rate ?? null);
}

/**
 * The slider has one position for each step, and a last one for the live view.
 * @param {{history: History, end: number, point?: Api.LivePoint, onDrag: (at: number) => void, onChoose: (at: number | undefined) => void}} props
 */
export function Replay({ history, end, point, onDrag, onChoose }) {
  const { points, marks, step, error } = history;
  const rates = useMemo(() => ratesByStep(history), [history]);
  const start = points[0]?.at ?? end;
  const position = point ? Math.round((point.at - start) / step) : rates.length;
  const [playing, setPlaying] = useState(false);
  const advance = useRef(() => {});
  advance.current = () => {
    const next = point && points.find((one) => one.at > point.at);
    onChoose(next?.at);
    setPlaying(!!next);
  };
  useEffect(() => {
    const timer = playing ? setInterval(() => advance.current(), FRAME_MS) : 0;
    return () => clearInterval(timer);
  }, [playing]);
  /** The time of the nearest point in the direction of the move; undefined is live. @param {{currentTarget: HTMLInputElement}} event */
  const chosen = ({ currentTarget: { valueAsNumber } }) => {
    const time = start + valueAsNumber * step;
    if (valueAsNumber >= rates.length) return undefined;
    return (valueAsNumber < position ? points.findLast((one) => one.at < time + step / 2) : points.find((one) => one.at > time - step / 2))?.at;
  };
  const play = () => (point || playing || onChoose(start), setPlaying(!playing));
  const events = point ? marks.filter((mark) => mark.at <= point.at && mark.at > point.at - step) : [];
  /** @param {number} at */
  const left = (at) => `${Math.min(100, Math.max(0, ((at - start) / step / Math.max(rates.length, 1)) * 100))}%`;
  return html`<div class="replay">
    <${Button} icon=${playing ? "pause" : "play"} label=${playing ? "Pause the replay" : "Play the last hour"} disabled=${!points.length} onClick=${play} />
    <div class="replay-body">
      <div class="replay-track">
        <div class="replay-rates" style=${{ width: left(start + (rates.length - 1) * step) }}><${Sparkline} values=${rates} /></div>
        <input type="range" aria-label="Replay the last hour" aria-valuetext=${point ? fmt.time(point.at) : "Live"} min="0" max=${Math.max(rates.length, 1)}
          value=${points.length ? position : 1} disabled=${!points.length}
          onInput=${(/** @type {any} */ event) => (setPlaying(false), onDrag(chosen(event) ?? Infinity))} onChange=${(/** @type {any} */ event) => onChoose(chosen(event))} />
        ${marks.map((mark) => html`<i class="replay-mark ${mark.kind}" style=${{ left: left(mark.at) }} title="${fmt.time(mark.at)} ${mark.message}" />`)}
      </div>
      <div class="spread muted small">
        <span>${points.length ? fmt.time(start) : "The replay starts with the first 10 s of history."}</span>
        <span class="clip" role="status">${error ? html`<${Status} tone="warn">The history is not up to date<//>` : events.map((mark) => mark.message).join(" ")}</span>
        <span>${point ? fmt.time(point.at) : "Now"}</span>
      </div>
    </div>
    <${Button} small disabled=${!point} onClick=${() => (setPlaying(false), onChoose(undefined))}>Live<//>
  </div>`;
}
