/** Renders timed terminal output as an animated SVG. A viewer without animation shows all lines at once. */
import { stripVTControlCharacters } from 'node:util'

export interface TimedLine {
  readonly atMs: number
  /** May contain ANSI color codes. */
  readonly text: string
}

const LINE_HEIGHT = 17
const COLUMN_WIDTH = 7.9
const PADDING = 16
const ESCAPE = '\u001b['

/** SVG attributes by ANSI code. Any other code resets the style. */
const STYLES: Readonly<Record<string, string>> = {
  1: 'font-weight="bold"',
  2: 'fill="#8b949e"',
  31: 'fill="#ff7b72"',
  32: 'fill="#56d364"',
  33: 'fill="#e3b341"',
  34: 'fill="#79c0ff"',
  35: 'fill="#d2a8ff"',
  36: 'fill="#56d4dd"',
}

export function terminalSvg(lines: readonly TimedLine[]): string {
  const columns = Math.max(...lines.map(({ text }) => stripVTControlCharacters(text).length))
  const width = Math.ceil(columns * COLUMN_WIDTH) + 2 * PADDING
  const height = lines.length * LINE_HEIGHT + 2 * PADDING
  const rows = lines.map(({ atMs, text }, row) => {
    const place = `x="${PADDING}" y="${PADDING + 13 + row * LINE_HEIGHT}"`
    return `<text ${place} style="animation-duration:${Math.round(atMs)}ms">${styledSpans(text)}</text>`
  })
  return `<svg xmlns="http://www.w3.org/2000/svg" width="${width}" viewBox="0 0 ${width} ${height}" xml:space="preserve">
<style>
text { font: 13px Menlo, Consolas, "DejaVu Sans Mono", monospace; fill: #e6edf3; white-space: pre; animation: appear step-end }
@keyframes appear { from { opacity: 0 } }
@media (prefers-reduced-motion) { text { animation-name: none } }
</style>
<rect width="100%" height="100%" rx="6" fill="#0d1117"/>
${rows.join('\n')}
</svg>
`
}

function styledSpans(line: string): string {
  const [plain = '', ...styled] = line.replace(/[&<>]/g, (sign) => `&#${sign.charCodeAt(0)};`).split(ESCAPE)
  const spans = styled.map((part) => {
    const [, code = '', text = ''] = /^(\d+)m(.*)/.exec(part) ?? []
    return code in STYLES ? `<tspan ${STYLES[code]}>${text}</tspan>` : text
  })
  return plain + spans.join('')
}
