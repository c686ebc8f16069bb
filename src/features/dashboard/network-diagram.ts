/** Draws the mesh as an SVG diagram, with this machine in the centre and a line to each connected peer. */
import { html } from 'hono/html'
import type { StatusDocument, StatusNode } from '../../core/status/status.ts'
import type { Html } from './markup.ts'

/** The largest cluster for which the network diagram is drawn. With more machines, their names would overlap. */
const MACHINES_MAX = 24
const WIDTH = 720
const HEIGHT = 340
const MARGIN_X = 90
const MARGIN_Y = 45

export function networkDiagram({ nodes, self }: StatusDocument): Html {
  const others = nodes.filter(({ id }) => id !== self.id)
  if (others.length === 0 || others.length >= MACHINES_MAX) return html``
  const middle = { x: WIDTH / 2, y: HEIGHT / 2 }
  const placed = others.map((node, at) => {
    const angle = (2 * Math.PI * at) / others.length - startAngle(others.length)
    return {
      node,
      x: Math.round(middle.x + Math.cos(angle) * (middle.x - MARGIN_X)),
      y: Math.round(middle.y + Math.sin(angle) * (middle.y - MARGIN_Y)),
    }
  })
  const lines = placed
    .filter(({ node }) => node.alive && node.path !== 'none')
    .map(
      ({ node, x, y }) =>
        html`<line class="${node.path}" x1="${middle.x}" y1="${middle.y}" x2="${x}" y2="${y}"/>`,
    )
  const own = nodes.find(({ id }) => id === self.id)
  const rows = [middle.y, ...placed.map(({ y }) => y)]
  const top = Math.min(...rows) - MARGIN_Y
  const height = Math.max(...rows) + MARGIN_Y - top
  const machines = own === undefined ? placed : [{ node: own, ...middle }, ...placed]
  const direct = others.filter((node) => node.alive && node.path === 'direct').length
  return html`<svg viewBox="0 ${top} ${WIDTH} ${height}" role="img" aria-label="${self.name} has a direct path to ${direct} of ${others.length} other machines">
${lines}${machines.map(({ node, x, y }) => machine(node, x, y))}</svg>`
}

/**
 * Returns the angle of the first peer in the circular network diagram. The angle keeps the connecting lines clear of
 * the label below the machine in the centre.
 */
const startAngle = (count: number): number => (count % 2 === 1 ? Math.PI / 2 : Math.PI / 2 - Math.PI / count)

/** Draws a server as a square and any other machine as a circle, with its name on the side that has no lines. */
const machine = ({ role, alive, name }: StatusNode, x: number, y: number): Html => {
  const tone = alive ? 'alive' : 'unreachable'
  const shape =
    role === 'server'
      ? html`<rect class="${tone}" x="${x - 11}" y="${y - 11}" width="22" height="22" rx="4"/>`
      : html`<circle class="${tone}" cx="${x}" cy="${y}" r="11"/>`
  return html`${shape}<text x="${x}" y="${y < HEIGHT / 2 ? y - 18 : y + 29}">${name}</text>`
}
