// A key-value server on SOFAJRaft. Arguments: ADDRESS PEERS DIRECTORY ELECTION_MS LEASE_READS

import com.alipay.sofa.jraft.*;
import com.alipay.sofa.jraft.core.StateMachineAdapter;
import com.alipay.sofa.jraft.closure.ReadIndexClosure;
import com.alipay.sofa.jraft.entity.*;
import com.alipay.sofa.jraft.error.RaftError;
import com.alipay.sofa.jraft.option.*;
import com.alipay.sofa.jraft.storage.snapshot.*;
import com.sun.net.httpserver.*;
import java.io.*;
import java.net.InetSocketAddress;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Properties;
import java.util.concurrent.Executors;

public class Server extends StateMachineAdapter {
  private volatile Properties values = new Properties();
  private Node node;

  /** The response to an update. After an error, the entry may still be committed. */
  record Update(HttpExchange exchange) implements Closure {
    public void run(Status status) {
      respond(exchange, status.isOk() ? 200 : 503, status);
    }
  }

  /** An entry is {@code KEY&VALUE}, or {@code KEY&VALUE&EXPECTED}. */
  @Override
  public void onApply(Iterator entries) {
    for (; entries.hasNext(); entries.next()) {
      String[] words = StandardCharsets.UTF_8.decode(entries.getData().duplicate()).toString().split("&");
      boolean holds = words.length == 2 || words[2].equals(values.get(words[0]));
      if (holds) values.put(words[0], words[1]);
      if (entries.done() instanceof Update update) respond(update.exchange, holds ? 200 : 409, "");
    }
  }

  @Override
  public void onSnapshotSave(SnapshotWriter writer, Closure done) {
    try (var file = new FileOutputStream(new File(writer.getPath(), "values"))) {
      values.store(file, null);
      file.getFD().sync();
      writer.addFile("values");
    } catch (IOException error) {
      done.run(new Status(RaftError.EIO, "%s", error));
      return;
    }
    done.run(Status.OK());
  }

  @Override
  public boolean onSnapshotLoad(SnapshotReader reader) {
    try (var file = new FileInputStream(new File(reader.getPath(), "values"))) {
      var loaded = new Properties();
      loaded.load(file);
      values = loaded;
      return true;
    } catch (IOException error) {
      error.printStackTrace();
      return false;
    }
  }

  /** After an error of its storage, a node does not serve until it is restarted. */
  @Override
  public void onError(com.alipay.sofa.jraft.error.RaftException error) {
    super.onError(error);
    Runtime.getRuntime().halt(1);
  }

  static void respond(HttpExchange exchange, int status, Object text) {
    try (exchange) {
      byte[] body = (text + "\n").getBytes();
      exchange.sendResponseHeaders(status, body.length);
      exchange.getResponseBody().write(body);
    } catch (IOException clientHasLeft) {
    }
  }

  void handle(HttpExchange exchange) {
    String key = exchange.getRequestURI().getPath().substring(1), query = exchange.getRequestURI().getQuery();
    if (key.equals("status")) {
      String form = "{\"applied\":%d,\"commit\":%d,\"last\":%d}";
      respond(exchange, 200, form.formatted(node.getLastAppliedLogIndex(), node.getLastCommittedIndex(), node.getLastLogIndex()));
    } else if (key.equals("snapshot")) {
      node.snapshot(new Update(exchange));
    } else if (exchange.getRequestMethod().equals("GET")) {
      node.readIndex(new byte[0], new ReadIndexClosure() {
        public void run(Status status, long index, byte[] context) {
          Object value = status.isOk() ? values.get(key) : status;
          respond(exchange, !status.isOk() ? 503 : value == null ? 404 : 200, value);
        }
      });
    } else if (!node.isLeader()) {
      respond(exchange, 421, node.getLeaderId());
    } else if (key.equals("transfer")) {
      new Update(exchange).run(node.transferLeadershipTo(JRaftUtils.getPeerId(query)));
    } else {
      node.apply(new Task(ByteBuffer.wrap((key + "&" + query).getBytes()), new Update(exchange)));
    }
  }

  public static void main(String[] args) throws IOException {
    var server = new Server();
    var options = new NodeOptions();
    new File(args[2]).mkdirs();
    options.setFsm(server);
    options.setInitialConf(JRaftUtils.getConfiguration(args[1]));
    options.setLogUri(args[2] + "/log");
    options.setRaftMetaUri(args[2] + "/meta");
    options.setSnapshotUri(args[2] + "/snapshots");
    options.setElectionTimeoutMs(Integer.parseInt(args[3]));
    options.setSnapshotIntervalSecs(10);
    // By default, the term and the vote are not synced.
    options.getRaftOptions().setSyncMeta(true);
    options.getRaftOptions().setReadOnlyOptions(args[4].equals("true") ? ReadOnlyOption.ReadOnlyLeaseBased : ReadOnlyOption.ReadOnlySafe);
    try {
      server.node = new RaftGroupService("kv", new PeerId(args[0], 8081), options).start();
    } catch (RuntimeException error) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
    var http = HttpServer.create(new InetSocketAddress(args[0], 8080), 128);
    http.createContext("/", server::handle);
    http.setExecutor(Executors.newCachedThreadPool());
    http.start();
  }
}
