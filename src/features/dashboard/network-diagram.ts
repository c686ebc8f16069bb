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

export function networkDiagram({ nodes, self }: StatusDocument, restarting: readonly string[]): Html {
  const peers = nodes.filter(({ id }) => id !== self.id)
  if (peers.length === 0 || peers.length >= MACHINES_MAX) return html``

  const center = { x: WIDTH / 2, y: HEIGHT / 2 }
  const peerPositions = peers.map((node, index) => {
    const angle = (2 * Math.PI * index) / peers.length - startAngle(peers.length)
    return {
      node,
      x: Math.round(center.x + Math.cos(angle) * (center.x - MARGIN_X)),
      y: Math.round(center.y + Math.sin(angle) * (center.y - MARGIN_Y)),
    }
  })

  const lines = peerPositions
    .filter(({ node }) => node.alive && node.path !== 'none')
    .map(
      ({ node, x, y }) =>
        html`<line class="${node.path}" x1="${center.x}" y1="${center.y}" x2="${x}" y2="${y}"/>`,
    )

  const selfNode = nodes.find(({ id }) => id === self.id)
  const yCoordinates = [center.y, ...peerPositions.map(({ y }) => y)]
  const top = Math.min(...yCoordinates) - MARGIN_Y
  const height = Math.max(...yCoordinates) + MARGIN_Y - top
  const machines = selfNode === undefined ? peerPositions : [{ node: selfNode, ...center }, ...peerPositions]
  const directPeerCount = peers.filter((node) => node.alive && node.path === 'direct').length

  return html`<svg viewBox="0 ${top} ${WIDTH} ${height}" role="img" aria-label="${self.name} has a direct path to ${directPeerCount} of ${peers.length} other machines">
${lines}${machines.map(({ node, x, y }) => renderMachine(node, x, y, restarting.includes(node.name)))}</svg>`
}

/**
 * Returns the angle of the first peer in the circular network diagram. The angle keeps the connecting lines clear of
 * the label below the machine in the centre.
 */
const startAngle = (peerCount: number): number =>
  peerCount % 2 === 1 ? Math.PI / 2 : Math.PI / 2 - Math.PI / peerCount

/** Draws a server as a square and any other machine as a circle, with its name on the side that has no lines. */
const renderMachine = (
  { role, alive, name }: StatusNode,
  x: number,
  y: number,
  isRestarting: boolean,
): Html => {
  const downTone = isRestarting ? 'restarting' : 'unreachable'
  const tone = alive ? 'alive' : downTone
  const shape =
    role === 'server'
      ? html`<rect class="${tone}" x="${x - 11}" y="${y - 11}" width="22" height="22" rx="4"/>`
      : html`<circle class="${tone}" cx="${x}" cy="${y}" r="11"/>`
  return html`${shape}<text x="${x}" y="${y < HEIGHT / 2 ? y - 18 : y + 29}">${name}</text>`
}
