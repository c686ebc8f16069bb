/** Cancels running dashboard actions on Ctrl-C, so that an image that is still being prepared is not rolled out. */
import type { Context } from '../../../cli/framework/context.ts'

export const abortedBy = (context: Context, signal: AbortSignal): Context => ({
  ...context,
  connect(options) {
    const client = context.connect(options)
    return {
      ...client,
      image: (wanted) => client.image(wanted, signal),
      async order(command, by) {
        signal.throwIfAborted()
        return await client.order(command, by)
      },
    }
  },
})
