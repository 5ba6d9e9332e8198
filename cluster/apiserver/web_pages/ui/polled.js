// What no watch can tell a browser, which cannot ask one for names or columns alone: it is read again and again.

const AGAIN = 3000; // ms after a read that failed

export const NAMES_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

export class Polled {
  whole = false;
  state = "loading";
  detail = "";
  value = null;

  /** `read(api)` resolves to the `value`, or to null for who may not read it; `changed` is told after each try. */
  constructor(app, read, changed, every = 15_000) {
    this.api = app.api.again();
    this.#run(app, read, changed, every);
  }

  close() {
    this.api.close();
  }

  async #run(app, read, changed, every) {
    while (!this.api.closed) {
      if (!document.hidden || !this.whole) {
        try {
          this.value = await read(this.api);
          [this.whole, this.state] = [true, this.value === null ? "forbidden" : "live"];
        } catch (fault) {
          if (fault.code === undefined) throw fault;
          if (fault.code === 401) app.live.signedOut();
          [this.state, this.detail] = [fault.code ? "refused" : "waiting", fault.message];
        }
        if (!this.api.closed) changed();
      }
      await new Promise((done) => setTimeout(done, this.state === "waiting" ? AGAIN : every));
    }
  }
}
