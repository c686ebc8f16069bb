/** Measures backups, faults and reboots from a client's side. Each benchmark forms its own cluster. */
import { constants } from 'node:fs'
import { basename } from 'node:path'
import { installMissing } from '../machines/packages.ts'
import { fileIn } from '../machines/real-program.ts'
import { cutsInARow } from './apps/cuts-in-a-row.ts'
import { cutAll, cutItsMachine, ledgerRowsLost, openLedger } from './apps/longhorn.ts'
import { rebootAll, shutDownAndStart } from './apps/planned.ts'
import { booksRowsLost, openBooks } from './apps/postgres.ts'
import { saveAndMove, saveAndRestore } from './apps/restore.ts'
import { realParts, type Shop, withShop } from './apps/shop.ts'
import { shortFaults } from './apps/short-faults.ts'
import type { Figure } from './figure.ts'
import type { Bench } from './setting.ts'

export async function apps(bench: Bench): Promise<Figure[]> {
  const { runs, say } = bench
  const chart = fileIn(process.env, 'CNPG_CHART', constants.R_OK)
  return await withOpenShop('apps', bench, async (shop) => {
    if (chart !== null) await installMissing('databases', say)
    const figures = await saveAndRestore(shop, runs, say)
    if (chart !== null) await openBooks(shop, chart)
    figures.push(...(await cutsInARow(shop, Math.max(5, runs), say)))
    figures.push(...(await rebootAll(shop, say)), ...(await shutDownAndStart(shop, say)))
    return chart === null ? figures : [...figures, ...(await booksRowsLost(shop))]
  })
}

/** Measures temporary faults, with and without failover. */
export const faults = (bench: Bench): Promise<Figure[]> =>
  withOpenShop('faults', bench, (shop) => shortFaults(shop, bench.say))

/** Measures the backup and move of 2 GB. */
export const move = (bench: Bench): Promise<Figure[]> =>
  withOpenShop('move', bench, (shop) => saveAndMove(shop, bench.say))

/** Measures only the power cuts of `apps`, without PostgreSQL. */
export const cuts = (bench: Bench): Promise<Figure[]> =>
  withOpenShop('cuts', bench, (shop) => cutsInARow(shop, bench.runs, bench.say))

async function withOpenShop(
  name: string,
  bench: Bench,
  measure: (shop: Shop) => Promise<Figure[]>,
): Promise<Figure[]> {
  const parts = realParts(process.env)
  if (parts === null) {
    bench.say(`${name}: skipped, because it needs K3S_BIN and K3S_IMAGES`)
    return []
  }
  await installMissing('pods', bench.say)
  return await withShop(bench, parts, (shop) => shop.open().then(() => measure(shop)))
}

export async function longhorn(bench: Bench): Promise<Figure[]> {
  const { say } = bench
  const [parts, chart] = [realParts(process.env), fileIn(process.env, 'LONGHORN_CHART', constants.R_OK)]
  if (parts === null || chart === null) {
    say('longhorn: left out; it needs LONGHORN_CHART, K3S_BIN, and its images among K3S_IMAGES')
    return []
  }
  if (basename(parts.k3s) !== 'k3s')
    throw new Error('Longhorn finds k3s by its file name: point K3S_BIN to a file that is named k3s')
  for (const purpose of ['pods', 'longhorn'] as const) await installMissing(purpose, say)
  return await withShop(bench, parts, async (shop) => {
    await openLedger(shop, chart)
    const figures: Figure[] = []
    for (const step of [cutItsMachine, cutAll, rebootAll, shutDownAndStart, ledgerRowsLost])
      figures.push(...(await step(shop, say)))
    return figures
  })
}
