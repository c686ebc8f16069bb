/** Runs one worker thread's part of a campaign. */
import { parentPort, workerData } from 'node:worker_threads'
import { tallyShare } from './threads.ts'

parentPort?.postMessage(await tallyShare(workerData))
