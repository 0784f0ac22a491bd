/** Reports a measurement with its target, which `.ci/full` judges. `comparison` is <, <=, > or >=. */
export function figure(name, value, unit, comparison, target, note = "") {
  const round = (number) => Number(number.toFixed(3));
  console.log(`FIGURE ${name}: ${round(value)} ${unit}, target ${comparison} ${round(target)}${note && ` (${note})`}`);
}
