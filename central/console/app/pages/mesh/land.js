// The map's background. It is drawn once for each layout, in its own layer.
import { geoGraticule, geoPath, html, signal, useMemo } from "../../vendor.js";

const land = signal(/** @type {import("d3-geo").GeoPermissibleObjects | null} */ (null));
fetch("land.json")
  .then((response) => response.json())
  .then((shape) => (land.value = shape))
  .catch((error) => console.error("The map has no land:", error));

/** @param {{layout: import("./geometry.js").Layout}} props */
export function Land({ layout }) {
  const shape = land.value;
  return useMemo(() => {
    if (!layout.projection) return null;
    const draw = geoPath(layout.projection.clipExtent([[-20, -20], [layout.width + 20, layout.height + 20]])).digits(1);
    const outline = shape && draw(shape);
    return html`<svg class="map-land" aria-hidden="true">
      <path class="graticule" d=${draw(geoGraticule().step([15, 15])())} />
      ${outline && html`<path class="coast" d=${outline} /><path class="land" d=${outline} />`}
    </svg>`;
  }, [layout, shape]);
}
