/** The examples that install a chart, for machines without the internet. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { parse, stringify } from 'yaml'

export const example = (name: string): string =>
  readFileSync(join(import.meta.dirname, `../../config/examples/${name}.yaml`), 'utf8')

/** @param packed the file of `helm pull`, which takes the place of the chart's repository */
export function withChartFrom(name: string, packed: string): string {
  const { spec, ...chart } = parse(example(name))
  const { repo: _, chart: __, version: ___, ...rest } = spec
  return stringify({ ...chart, spec: { ...rest, chartContent: readFileSync(packed, 'base64') } })
}
