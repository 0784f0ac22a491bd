// Types that the console's modules share. `Api` is generated from docs/openapi.json by tests/console/api-types.mjs.

type Children = import("preact").ComponentChildren;
/** Nano-dollars. An amount above 2^53 is a BigInt. */
type Money = number | bigint;
/** URL parameters. Null, undefined and "" are left out. */
type Query = Record<string, string | number | bigint | boolean | null | undefined>;
type Tone = "ok" | "warn" | "bad" | "idle";
type Choice = string | { value: string; label: string };

interface Resource<T> {
  /** The last successful response. It stays when a reload fails. */
  data: T | undefined;
  error: import("./app/lib/api.js").ApiError | undefined;
  loading: boolean;
  /** When `data` arrived, in milliseconds since 1970. */
  at: number | undefined;
  reload(): void;
}

interface Paged<T, Page = any> extends Resource<Page> {
  rows: T[] | undefined;
  /** The page's number, from 1. */
  page: number;
  next: (() => void) | undefined;
  previous: (() => void) | undefined;
}

interface Column<T> {
  title: string;
  cell(row: T): Children;
  align?: "right";
  /** Hidden on narrow screens. */
  wide?: boolean;
  width?: string;
}

interface Planned {
  plan: Api.ChangePlan;
  faults?: Api.SettingError[];
}

/** A change of configuration, which is planned before it is applied. */
interface Change {
  plan(): Promise<Planned>;
  apply(note: string, planned: Planned): Promise<Api.ChangeResponse>;
  /** The shell command with the same effect. */
  command: string;
}
