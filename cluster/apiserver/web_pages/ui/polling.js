// Polling, for data that a browser cannot watch: a WebSocket cannot request only metadata or table columns.

const RETRY_DELAY = 3000; // ms before retrying a failed read

export const NAMES_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

export class Polled {
  whole = false;
  state = "loading";
  detail = "";
  value = null;

  /** `read(api)` resolves to the `value`, or to null if it is forbidden. `changed` is called after each attempt. */
  constructor(app, read, changed, every = 15_000) {
    this.api = app.api.again();
    this.#run(read, changed, every);
  }

  close() {
    this.api.close();
  }

  async #run(read, changed, every) {
    while (!this.api.closed) {
      if (!document.hidden || !this.whole) {
        try {
          this.value = await read(this.api);
          [this.whole, this.state] = [true, this.value === null ? "forbidden" : "live"];
        } catch (error) {
          if (error.code === undefined) throw error;
          [this.state, this.detail] = [error.code ? "refused" : "waiting", error.message];
        }
        if (!this.api.closed) changed();
      }
      await new Promise((done) => setTimeout(done, this.state === "waiting" ? RETRY_DELAY : every));
    }
  }
}
